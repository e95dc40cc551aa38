//! What the parts of a statement share, and when its data-modifying WITH queries run.
//!
//! Such a query changes rows when a plan asks for them by a host call: one row if the order can be observed, otherwise all. The part
//! that asked is then between two writes, so the pipeline is free. Writes are sent whenever another part takes its turn.

use super::{
    Pipeline,
    output::Origin,
    part::{Part, PartPlan, Returned},
    program::StatementScope,
};
use crate::{
    base::{boxed::boxed, ids::TableId, limits::BATCH_ROWS, value::Value},
    coordinator::{
        dml::insert::InsertInput,
        execution::{
            Execution,
            host::Served,
            query::{kept::row_store, subplans::run_early, with_rows::WithQueries},
        },
    },
    error::{Error, Result},
    fragment::scratch::RowStore,
    sql::{
        expr::Context,
        plan::{
            Node,
            write::{Change, ChangeSource, PreludeStep, WritePlan},
        },
    },
    txn::ReadView,
};
use std::{
    cell::{Cell, RefCell, RefMut},
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, DerefMut},
    sync::Arc,
};

/// WITH queries that wait for each other's rows. Each holds a fiber, so the rest of a longer chain runs from its start.
const WAITING_MAX: usize = 16;

/// A table, and a part by its place in the prelude; `None` is the main statement.
type Writer = (TableId, Option<usize>);

/// A running statement.
pub struct Run {
    pipeline: RefCell<Pipeline>,
    scope: RefCell<StatementScope>,
    origin: Origin,
    prelude: Arc<[PreludeStep]>,
    /// The places of the steps that have run to their end.
    ended: RefCell<BTreeSet<usize>>,
    /// The WITH queries that have begun and are not running right now.
    queries: RefCell<BTreeMap<usize, WithQuery>>,
    waiting: Cell<usize>,
    /// The parts that have changed rows so far.
    writers: RefCell<BTreeSet<Writer>>,
    /// The parts that may update or delete rows.
    updaters: Vec<Writer>,
}

struct WithQuery {
    /// `None` after its last row.
    part: Option<Part>,
    /// What it has returned, as records.
    rows: RowStore,
}

/// The pipeline while one part uses it, which may be across waits. A second user gets an error, not a panic.
pub struct Lent<'r>(RefMut<'r, Pipeline>);

impl Deref for Lent<'_> {
    type Target = Pipeline;

    fn deref(&self) -> &Pipeline {
        &self.0
    }
}

impl DerefMut for Lent<'_> {
    fn deref_mut(&mut self) -> &mut Pipeline {
        &mut self.0
    }
}

/// Whether a part other than this one is among the writers of its table.
fn has_other<'w>(mut writers: impl Iterator<Item = &'w Writer>, plan: PartPlan<'_>) -> bool {
    writers.any(|(table, place)| *table == plan.change.rules.table.id && *place != plan.place)
}

impl Run {
    /// Numbers the statement, so its view must be taken before.
    pub fn new(execution: &mut Execution<'_>, plan: &WritePlan, context: &Arc<Context>, view: ReadView) -> Run {
        let mut pipeline = Pipeline::new(execution, context.clone());
        let origin = pipeline.output.statement_origin(view);
        let updater = |place: Option<usize>, change: Option<&Change>| {
            let change = change.filter(|it| {
                !matches!(it.source, ChangeSource::Insert)
                    || it.conflict.as_ref().is_some_and(|conflict| conflict.update.is_some())
            })?;
            Some((change.rules.table.id, place))
        };
        let steps = plan.prelude.iter().enumerate();
        let mut updaters: Vec<Writer> =
            steps.filter_map(|(place, step)| updater(Some(place), step.change.as_ref())).collect();
        if !plan.prelude.is_empty() {
            updaters.extend(updater(None, plan.change.as_ref()));
        }
        Run {
            pipeline: RefCell::new(pipeline),
            scope: RefCell::new(StatementScope { context: context.clone(), view }),
            origin,
            prelude: plan.prelude.clone(),
            ended: RefCell::default(),
            queries: RefCell::default(),
            waiting: Cell::new(0),
            writers: RefCell::default(),
            updaters,
        }
    }

    pub fn has_prelude(&self) -> bool {
        !self.prelude.is_empty()
    }

    /// It must be given back before a part reads its input or evaluates RETURNING.
    pub fn pipeline(&self) -> Result<Lent<'_>> {
        self.pipeline.try_borrow_mut().map(Lent).map_err(|_| Error::internal("two changes use the pipeline at once"))
    }

    /// With the values of the subqueries that have run so far.
    pub fn scope(&self) -> StatementScope {
        self.scope.borrow().clone()
    }

    /// That of the rows which a part reads.
    pub fn origin_of(&self, plan: PartPlan<'_>) -> Origin {
        let mut origin = self.origin;
        origin.follows_with_query = has_other(self.writers.borrow().iter(), plan);
        origin
    }

    /// Notes that a part has changed rows. Returns whether another part may want to change the same ones.
    pub fn note_change(&self, plan: PartPlan<'_>) -> bool {
        if self.has_prelude() {
            self.writers.borrow_mut().insert((plan.change.rules.table.id, plan.place));
        }
        has_other(self.updaters.iter().filter(|(_, place)| place.is_none_or(|place| !self.has_ended(place))), plan)
    }

    /// Sets up the rows of a part. Those of the main one are measured for EXPLAIN ANALYZE.
    pub async fn open(
        &self,
        execution: &mut Execution<'_>,
        plan: &Node,
        is_main: bool,
    ) -> Result<InsertInput<'static>> {
        let StatementScope { context, view } = self.scope();
        let clock = execution.state.watch.as_ref().filter(|_| is_main).map(|watch| watch.clock.clone());
        let preemptible = execution.connection.preemptible();
        let query = preemptible.run(|| execution.query_at(plan, context, view, clock)).await?;
        Ok(InsertInput::Query(Some(Box::new(query))))
    }

    /// Runs these steps of the prelude to their end.
    pub async fn provide(&self, execution: &mut Execution<'_>, places: &[usize]) -> Result<()> {
        for &place in places {
            if self.has_ended(place) {
                continue;
            }
            if self.prelude[place].change.is_some() {
                boxed(self.complete(execution, place)).await?;
                boxed(self.change_turns(execution)).await?;
            } else {
                boxed(self.run_subquery(execution, place)).await?;
            }
        }
        Ok(())
    }

    fn has_ended(&self, place: usize) -> bool {
        self.ended.borrow().contains(&place)
    }

    async fn run_subquery(&self, execution: &mut Execution<'_>, place: usize) -> Result<()> {
        let (step, StatementScope { mut context, view }) = (&self.prelude[place], self.scope());
        let value = run_early(execution, step.number, &step.subplan, &mut context, view).await?;
        self.ended.borrow_mut().insert(place);
        // A WITH query that it has read may have added the values of other subqueries meanwhile.
        let mut scope = self.scope.borrow_mut();
        let shared = Arc::make_mut(&mut scope.context);
        shared.subplan_errors.extend(context.subplan_errors.iter().filter(|(of, _)| *of == step.number).cloned());
        shared.spilled_rows.extend(context.spilled_rows.iter().filter(|(of, _)| *of == step.number).cloned());
        let own = shared.subplans.get_mut(step.number);
        *own.ok_or_else(|| Error::internal("a subplan has no place for its value"))? = value;
        Ok(())
    }

    /// Sends the writes of the part whose turn ends, so that those of the next one meet them.
    async fn change_turns(&self, execution: &mut Execution<'_>) -> Result<()> {
        let mut pipeline = self.pipeline()?;
        pipeline.output.flush(execution).await?;
        pipeline.output.renumber(execution);
        pipeline.output.retries_duplicates = false;
        Ok(())
    }

    /// Runs a WITH query to its end. Its last writes stay unsent.
    pub async fn complete(&self, execution: &mut Execution<'_>, place: usize) -> Result<()> {
        if self.has_ended(place) { Ok(()) } else { self.advance(execution, place, None).await }
    }

    /// Runs a WITH query at least until it has returned more rows than `read`; without that, to its end.
    async fn advance(&self, execution: &mut Execution<'_>, place: usize, read: Option<usize>) -> Result<()> {
        let step = &self.prelude[place];
        let change = step.change.as_ref().ok_or_else(|| Error::internal("a subquery is read as a change"))?;
        let plan = PartPlan { place: Some(place), change, input: &step.subplan.plan, needs: &step.needs };
        if self.waiting.get() >= WAITING_MAX {
            for earlier in (0..place).filter(|earlier| self.prelude[*earlier].change.is_some()) {
                boxed(self.complete(execution, earlier)).await?;
            }
        }
        self.change_turns(execution).await?;
        self.waiting.set(self.waiting.get() + 1);
        let known = self.queries.borrow_mut().remove(&place);
        let mut query = match known {
            Some(query) => query,
            None => {
                let rows = row_store(execution.connection);
                WithQuery { part: Some(Part::begin(execution, self, plan).await?), rows }
            }
        };
        while let Some(part) = &mut query.part {
            // Each step sends its writes, which is too slow for that many rows.
            let singly = read.is_some() && step.is_stepwise && !query.rows.has_spilled();
            if singly && read.is_some_and(|read| query.rows.len() > read as u64) {
                break;
            }
            if !part.step(execution, (self, plan), singly, &mut Returned::With(&mut query.rows)).await? {
                query.part = None;
                self.ended.borrow_mut().insert(place);
            }
        }
        self.waiting.set(self.waiting.get() - 1);
        self.queries.borrow_mut().insert(place, query);
        Ok(())
    }

    async fn next_rows(&self, execution: &mut Execution<'_>, number: usize, read: usize) -> Result<Value> {
        let unknown = || Error::internal("the rows of a WITH query are not at hand");
        let place = self.prelude.binary_search_by_key(&number, |step| step.number).map_err(|_| unknown())?;
        let has_more = self.queries.borrow().get(&place).is_some_and(|query| query.rows.len() > read as u64);
        if !has_more && !self.has_ended(place) {
            self.advance(execution, place, Some(read)).await?;
            self.change_turns(execution).await?;
        }
        let mut query = self.queries.borrow_mut().remove(&place).ok_or_else(unknown)?;
        let rows = query.rows.read(read as u64, BATCH_ROWS).await;
        self.queries.borrow_mut().insert(place, query);
        let records = rows?.unwrap_or_default();
        Ok(Value::array(records.columns.iter().flat_map(|column| column.values()).collect()))
    }
}

impl WithQueries for Run {
    fn rows<'a>(&'a self, execution: &'a mut Execution<'_>, number: usize, read: usize) -> Served<'a, Value> {
        Box::pin(self.next_rows(execution, number, read))
    }
}
