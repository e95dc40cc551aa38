//! Plans that a query runs again and again while it runs itself: the inner side of LATERAL, of a recursive WITH query and of an
//! index lookup join. Each run is a query of its own, with some values of the outer plan in slots.

use super::{
    batched::may_be_spurious,
    gather::{Place, Query},
    policy_scans::PolicyScans,
};
use crate::{
    base::{batch::Batch, boxed::boxed, value::Value},
    coordinator::{
        execution::{
            admission::followers::Followers,
            program::term::{self, Iterations},
        },
        state::{policy_watch::PolicyWatch, replicas::ReplicaAccess, shared::Core},
    },
    error::{Error, Result},
    kv::InnerReads,
    sql::{
        execute::{Clock, Measurements, SubplanMeasurements},
        expr::{Context, Expr, context::SpilledRows},
        plan::{Generator, Node},
    },
    txn::ReadView,
};
use std::{future::Future, pin::Pin, rc::Rc, sync::Arc, time::Duration};

/// What a query passes on to the queries that it starts.
pub struct Parent {
    pub context: Arc<Context>,
    pub fragment_context: Arc<Context>,
    pub view: ReadView,
    pub access: ReplicaAccess,
    pub followers: Option<Rc<Followers>>,
    pub in_background: bool,
    pub follows_moves: bool,
    pub reads_directly: bool,
    pub deadline: Option<Duration>,
    /// Set under EXPLAIN ANALYZE.
    pub clock: Option<Clock>,
    pub recorder: Option<InnerReads>,
    pub policy_watch: Option<Rc<PolicyWatch>>,
}

impl Parent {
    /// Sets up one run of a plan, with values in some slots.
    pub fn child(&self, plan: &Node, values: impl Iterator<Item = (usize, Value)>, core: &Core) -> Result<Query> {
        self.child_with_errors(plan, &Vec::from_iter(values), &[], core)
    }

    /// The same, where reading some of those slots fails.
    fn child_with_errors(
        &self,
        plan: &Node,
        values: &[(usize, Value)],
        errors: &[(usize, Error)],
        core: &Core,
    ) -> Result<Query> {
        let filled = |context: &Context| {
            let mut context = with_slots(context, values);
            errors.iter().for_each(|error| Arc::make_mut(&mut context).subplan_errors.push(error.clone()));
            context
        };
        let context = filled(&self.context);
        let session = &self.context.session;
        let place = Place { catalog: &session.catalog, scratch: core.shard.scratch(), access: self.access.clone() };
        // The outermost query holds the snapshot.
        let mut query = Query::new(plan, context, self.view, None, place, self.clock.clone())?;
        if !Arc::ptr_eq(&self.context, &self.fragment_context) {
            let context = without_with_rows(plan, filled(&self.fragment_context));
            query.fragment_context = context.with_current_settings(query.fragment_context.has_fixed_settings);
        }
        (query.in_background, query.deadline) = (self.in_background, self.deadline);
        query.policies = PolicyScans::new(self.policy_watch.as_ref(), plan, &query.executor)?;
        query.followers.clone_from(&self.followers);
        (query.follows_moves, query.reads_directly) = (self.follows_moves, self.reads_directly);
        if let Some(recorder) = self.recorder.as_ref().filter(|recorder| recorder.is_recording()) {
            query.record(recorder);
        }
        Ok(query)
    }
}

/// A copy of a context, with values in some slots.
pub(crate) fn with_slots(context: &Context, values: &[(usize, Value)]) -> Arc<Context> {
    let mut context = context.clone();
    for (slot, value) in values {
        // The optimizer takes any number that the plan does not use, also that of a subquery elsewhere in the statement.
        context.subplans.resize(context.subplans.len().max(slot + 1), Value::Null);
        context.subplans[*slot] = value.clone();
        context.subplan_errors.retain(|(number, _)| number != slot);
    }
    Arc::new(context)
}

/// The context without the rows that a plan reads of WITH queries, so that they are not sent to other nodes with each fragment.
pub fn without_with_rows(plan: &Node, mut context: Arc<Context>) -> Arc<Context> {
    let mut pending = if context.subplans.is_empty() { Vec::new() } else { vec![plan] };
    while let Some(node) = pending.pop() {
        if let Node::Generate { generator, .. } = node
            && let Generator::Rows(rows) | Generator::WorkTable(rows) | Generator::Domain { rows, .. } = generator
            && let Expr::Subplan { number, .. } = rows
            && context.subplans.get(*number).is_some_and(|rows| !rows.is_null())
        {
            Arc::make_mut(&mut context).subplans[*number] = Value::Null;
        }
        pending.extend(node.inputs());
    }
    context
}

/// An inner plan with its current run.
pub struct InnerPlan {
    plan: Arc<Node>,
    slots: Vec<usize>,
    is_tentative: bool,
    is_gated: bool,
    /// `None` also after a row program has given all rows of the run.
    running: Option<Query>,
    has_run: bool,
    /// How many more rows of the run are certain to be read.
    pub wanted: u64,
    /// The row program of a recursive term, from the first run until it fails.
    term: Option<term::Program>,
    /// Set when that has given all rows of a run: see [`Iterations::expanded`].
    pub expanded: Option<usize>,
    /// What its runs did, if they are watched, and what their subqueries did.
    measured: Measurements,
    subplans: SubplanMeasurements,
}

impl InnerPlan {
    pub fn new(plan: Arc<Node>, slots: Vec<usize>) -> InnerPlan {
        let (measured, subplans) = (Measurements::default(), SubplanMeasurements::new());
        InnerPlan {
            plan,
            slots,
            is_tentative: false,
            is_gated: false,
            running: None,
            has_run: false,
            wanted: 1,
            term: None,
            expanded: None,
            measured,
            subplans,
        }
    }

    /// See [`Source::Inner`](crate::sql::execute::Source::Inner).
    pub fn of_source(self, is_tentative: bool, is_gated: bool) -> InnerPlan {
        InnerPlan { is_tentative, is_gated, ..self }
    }

    /// Has the run of a recursive term that `parent` starts read these rows after those in its slot.
    pub fn add_work_table(&self, rows: SpilledRows, parent: &mut Parent) {
        Arc::make_mut(&mut parent.context).spilled_rows.extend(self.slots.first().map(|slot| (*slot, rows)));
    }

    /// The next rows of the current run, or of a new one if the slots are `asked` to have a row of values. It is boxed because
    /// plans nest.
    pub fn next<'a>(
        &'a mut self,
        asked: Option<Batch>,
        parent: &'a Parent,
        core: &'a Rc<Core>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Batch>>> + 'a>> {
        Box::pin(async move {
            let may_give_up = self.is_tentative && asked.is_some();
            match self.next_rows(asked, parent, core).await {
                Err(error) if may_give_up && may_be_spurious(&error) => {
                    self.running = None;
                    Ok(Some(Batch { rows: 1, columns: Vec::new() }))
                }
                rows => rows,
            }
        })
    }

    async fn next_rows(&mut self, asked: Option<Batch>, parent: &Parent, core: &Rc<Core>) -> Result<Option<Batch>> {
        if let Some(values) = asked.map(|asked| asked.row(0)) {
            if let Some(Iterations { rows, expanded }) = self.run_program(&values, parent, core).await {
                (self.running, self.expanded) = (None, Some(expanded));
                return Ok(Some(rows).filter(|rows| rows.rows > 0));
            }
            let error_of = |slot: &usize| Some((*slot, parent.context.subquery_value(*slot)?.err()?));
            let errors = Vec::from_iter(self.slots.iter().filter(|_| self.is_gated).filter_map(error_of));
            let values = Vec::from_iter(self.slots.iter().copied().zip(values));
            self.running = Some(parent.child_with_errors(&self.plan, &values, &errors, core)?);
        }
        let Some(running) = &mut self.running else {
            return if self.has_run { Ok(None) } else { Err(Error::internal("an inner plan was not started")) };
        };
        running.executor.want(self.wanted);
        let batch = running.next(core).await?;
        if let Some(ended) = self.running.take_if(|_| batch.is_none()).filter(|_| parent.clock.is_some()) {
            self.measured.add(ended.measurements(&mut self.subplans).await);
        }
        Ok(batch)
    }

    /// All rows of a run, if it is an iteration of a recursive query that a row program can do.
    async fn run_program(&mut self, values: &[Value], parent: &Parent, core: &Core) -> Option<Iterations> {
        let is_first = !std::mem::replace(&mut self.has_run, true);
        let ([slot], [records, Value::Int8(count)]) = (&self.slots[..], values) else { return None };
        if is_first {
            self.term = term::compile(&self.plan, *slot, parent, &core.shard);
        }
        let program = self.term.as_mut().filter(|_| parent.context.spilled_rows_of(*slot).is_none())?;
        let work_table = term::few_rows(program, records, &core.shard)?;
        let rows = boxed(term::iterate(program, (work_table, *count as usize), parent, &core.shard)).await;
        if rows.is_none() {
            self.term = None;
        }
        rows
    }

    /// What all runs did. Their subqueries are added to `subplans`.
    pub fn measurements<'a>(
        &'a mut self,
        subplans: &'a mut SubplanMeasurements,
    ) -> Pin<Box<dyn Future<Output = Measurements> + 'a>> {
        Box::pin(async move {
            if let Some(unfinished) = self.running.take() {
                self.measured.add(unfinished.measurements(subplans).await);
            }
            for (number, measured) in std::mem::take(&mut self.subplans) {
                subplans.entry(number).or_default().add(measured);
            }
            std::mem::take(&mut self.measured)
        })
    }
}
