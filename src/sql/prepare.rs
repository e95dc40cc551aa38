//! From a parsed statement to one that is ready to run.

use super::{
    access::Need,
    bind::{self, BindContext, Bound, BoundStatement, planning::WithCatalog, write::BoundWrite},
    expr::{Expr, context::Draws},
    optimize::{
        self,
        parameters::{self, Sensitivity},
    },
    own_rows::{self, OwnRows},
    parse::{Parsed, Tree},
    plan::{
        ChangeFound, ConflictUpdate, Delete, Insert, OnConflict, PointRead, Subplan, Update,
        estimate::Estimate,
        expressions::{data_type, needs_coordinator},
        logical::Logical,
        recheck::Recheck,
        statistics::Statistics,
        write::WritePlan,
    },
    policy_reads::PolicyReads,
    prelude,
    program::Program,
    statement::{Body, Explain, MultiUse, Statement, Writes, locked_tables},
    utility::{Copy, CopySource, Utility},
};
use crate::{
    base::types::DataType,
    catalog::Catalog,
    error::{Error, Result},
};
use std::sync::Arc;

/// Binds, optimizes and plans a statement. `parameter_types` are those that the client declared.
pub fn prepare(parsed: &Parsed, bind: &BindContext<'_>, parameter_types: &[Option<DataType>]) -> Result<Statement> {
    prepare_with_own_rows(parsed, bind, parameter_types, None)
}

/// The same for one run in a transaction that may have written to multi-leader tables.
pub fn prepare_with_own_rows(
    parsed: &Parsed,
    bind: &BindContext<'_>,
    parameter_types: &[Option<DataType>],
    own: Option<OwnRows<'_>>,
) -> Result<Statement> {
    super::system::SYSTEM_CATALOG.install();
    let mut statement = bind::statement(parsed, bind, parameter_types)?;
    if bind.state.is_for_fetch.get() {
        parsed.with_stack(|| statement.defer_locking_subqueries())?;
    }
    let BoundStatement { mut bound, parameters, mut subplans, dependencies, reads_sizes, needs, constants } = statement;
    parsed.with_stack(|| {
        own.map_or(Ok(()), |own| own_rows::add_to(&mut bound, &mut subplans, own))?;
        let known = &WithCatalog::new(bind);
        let draws = bind::draws::decide(&mut bound, &subplans, bind)?;
        let is_query = matches!(bound, Bound::Query { .. }) && !dependencies.is_empty();
        let root = bound.plan_mut().map(|plan| &*plan);
        let is_secured =
            |(table, _): &(_, u32)| bind.catalog.table(*table).is_some_and(|it| it.row_security.is_enabled);
        let policy_reads = PolicyReads::of(root, &subplans, dependencies.iter().any(is_secured), is_query);
        let plans = root.into_iter().chain(subplans.iter().map(|subplan| &subplan.plan));
        let locked = if needs.iter().any(Need::is_update) { locked_tables(plans) } else { Vec::new() };
        let (given, mut has_switches) = (bind.state.given.borrow(), false);
        let plans = bound.input_mut().into_iter().chain(subplans.iter_mut().map(|subplan| &mut subplan.plan));
        for plan in plans.filter(|_| !parameters.is_empty()) {
            parameters::substitute(plan, &given);
            has_switches |= parameters::has_switches(plan);
        }
        let reads: Vec<_> = subplans.iter().map(|subplan| prelude::reads_of(&subplan.plan)).collect();
        let subplans: Arc<[Subplan]> = optimize::subplans(bound.plan_mut(), subplans, known).into();
        let is_multi = |(table, _): &&(_, u32)| bind.catalog.table(*table).is_some_and(|table| table.is_multi());
        let multi_use = match dependencies.iter().filter(is_multi).count() {
            0 => MultiUse::None,
            _ if !touches_rows(&bound) => MultiUse::None,
            all if all == dependencies.len() && !reads_sizes && !matches!(bound, Bound::Write(_)) => MultiUse::Only,
            _ => MultiUse::Mixed,
        };
        let is_on = |name: &&str| (bind.settings)(name).as_deref() != Some("off");
        let (catalog, has_programs) = (bind.catalog, crate::sql::settings::ROW_PROGRAM_SWITCHES.iter().all(is_on));
        let whole =
            Whole { parameters, subplans, dependencies, reads_sizes, multi_use, needs, reads, catalog, has_programs };
        let mut statement = Statement { constants, ..whole.statement(bound, known)? };
        // The plan of a DO block names no routine.
        if matches!(parsed.tree(), Tree::Routine(_)) {
            statement.writes = Writes::Any;
        }
        if let Body::Utility(Utility::Copy(Copy { source: CopySource::Query(query), .. })) = &mut statement.body {
            query.locked_tables.clone_from(&locked);
        }
        (statement.draws, statement.policy_reads, statement.locked_tables) = (draws, policy_reads, locked);
        // DDL plans its queries when it runs.
        if bind.state.has_open_time.get() && !matches!(statement.body, Body::Define(_)) {
            statement.sensitivity = Some(Arc::new(Sensitivity::required()));
        } else if (given.values.is_empty() || given.only_nulls) && !statement.parameters.is_empty() {
            statement.sensitivity = sensitivity(&statement, has_switches, given.only_nulls).map(Arc::new);
        } else if !given.values.is_empty() {
            // A plan for one run cannot learn that its range is long, and its estimate is based on the values.
            statement.program.take_if(|program| matches!(program, Program::Read(read) if read.is_doubtful()));
        }
        Ok(statement)
    })
}

/// Whether the values of its parameters may give a statement a better plan.
fn sensitivity(statement: &Statement, has_switches: bool, for_pattern: bool) -> Option<Sensitivity<Statement>> {
    let estimate = &statement.estimate;
    let main = match &statement.body {
        Body::Explain(explain) => return sensitivity(&explain.statement, has_switches, for_pattern),
        Body::Query(node) => Some((node, estimate)),
        Body::Insert(Insert { input, .. }) | Body::ChangeFound(ChangeFound { input, .. }) => Some((input, estimate)),
        Body::Write(write) => Some((&write.input, estimate)),
        Body::Update(Update { input, .. }) | Body::Delete(Delete { input, .. }) => {
            estimate.inputs.first().map(|estimate| (&*input.input, estimate))
        }
        Body::PointRead(_) => None,
        Body::Define(_) | Body::Utility(_) => return None,
    };
    let subplans = statement.subplans.iter().map(|subplan| (&subplan.plan, &subplan.estimate));
    Sensitivity::of(main.into_iter().chain(subplans), has_switches, for_pattern)
}

/// Whether it is a query, a change of rows or a COPY.
fn touches_rows(bound: &Bound) -> bool {
    match bound {
        Bound::Define(_) => false,
        Bound::Utility(utility) => matches!(utility, Utility::Copy(_)),
        _ => true,
    }
}

/// What belongs to the statement and all statements inside it.
#[derive(Clone)]
struct Whole<'a> {
    parameters: Vec<DataType>,
    subplans: Arc<[Subplan]>,
    dependencies: Vec<(crate::base::ids::TableId, u32)>,
    reads_sizes: bool,
    multi_use: MultiUse,
    needs: Vec<Need>,
    /// By subplan, the subplans that it names.
    reads: Vec<Vec<usize>>,
    catalog: &'a Catalog,
    /// The setting `distdb.row_programs`.
    has_programs: bool,
}

impl Whole<'_> {
    fn statement(mut self, mut bound: Bound, known: &dyn Statistics) -> Result<Statement> {
        let fields = bound.take_fields();
        let (body, estimate) = self.body(bound, known)?;
        let Whole {
            parameters,
            subplans,
            dependencies,
            reads_sizes,
            multi_use,
            needs,
            reads: _,
            catalog,
            has_programs,
        } = self;
        let program = None;
        let mut statement = Statement {
            writes: Writes::of(&body, &needs),
            body,
            parameters,
            fields,
            dependencies,
            reads_sizes,
            multi_use,
            draws: Draws::None,
            policy_reads: None,
            locked_tables: Vec::new(),
            subplans,
            estimate,
            needs,
            constants: Vec::new(),
            program,
            sensitivity: None,
        };
        if has_programs || matches!(statement.body, Body::PointRead(_)) {
            statement.program = Program::of(&statement, catalog);
        }
        Ok(statement)
    }

    fn write(&mut self, mut write: BoundWrite, known: &dyn Statistics) -> (Body, Estimate) {
        let (steps, needs) = if prelude::is_needed(&write) {
            let is_volatile = |need: &Need| matches!(need, Need::Routine { may_write: true, .. });
            let mut subplans = self.subplans.to_vec();
            let planned = prelude::plan(&mut write, &mut subplans, &self.reads, self.needs.iter().any(is_volatile));
            self.subplans = subplans.into();
            planned
        } else {
            Default::default()
        };
        let BoundWrite { input, change, fields: _, with: _ } = write;
        let only_change = change.as_ref().filter(|_| steps.is_empty());
        let recheck = only_change.and_then(|change| Recheck::of_change(&input, change, &self.subplans));
        let (input, estimate) = optimize::query(input, known);
        (Body::Write(Box::new(WritePlan { input, change, needs, prelude: steps.into(), recheck })), estimate)
    }

    fn body(&mut self, bound: Bound, known: &dyn Statistics) -> Result<(Body, Estimate)> {
        let mut expected = Estimate::default();
        let body = match bound {
            Bound::Query(query) => {
                let plan = optimize::logical(query.plan, known);
                // Only a general query is retried or run again for the row locks of its subqueries.
                let may_be_point = self.has_programs && !self.needs.iter().any(Need::is_update);
                // A quorum read of a multi-leader row differs from a scan in more than speed.
                match point_read(&plan, known)?.filter(|read| may_be_point || read.table.is_multi()) {
                    Some(read) => {
                        expected = Estimate::leaf(1.0, optimize::POINT_COST);
                        Body::PointRead(read)
                    }
                    None => {
                        let (node, estimate) = optimize::here(plan, known);
                        expected = estimate;
                        Body::Query(node)
                    }
                }
            }
            Bound::Insert { table, input, on_conflict, returning, policies } => {
                let (input, estimate) = optimize::query(input, known);
                expected = estimate;
                let returning = returning.map(|it| it.expressions);
                let on_conflict = on_conflict.map(folded);
                Body::Insert(Insert { table, input, on_conflict, returning, policies })
            }
            Bound::Update { table, input, assignments, returning } => {
                let recheck = Recheck::of(&input, &table, assignments.iter().map(|(at, _)| *at), &self.subplans);
                let (input, estimate) = rows(input, known)?;
                expected = estimate;
                let returning = returning.map(|it| it.expressions);
                let assignments = all_folded(assignments);
                Body::Update(Update { table, input, assignments, returning, recheck })
            }
            Bound::Delete { table, input, returning } => {
                let recheck = Recheck::of(&input, &table, std::iter::empty(), &self.subplans);
                let (input, estimate) = rows(input, known)?;
                expected = estimate;
                let returning = returning.map(|it| it.expressions);
                Body::Delete(Delete { table, input, returning, recheck })
            }
            Bound::ChangeFound { table, input, updated, returning, policies } => {
                let (input, estimate) = optimize::query(input, known);
                expected = estimate;
                let returning = returning.map(|it| it.expressions);
                Body::ChangeFound(ChangeFound { table, input, updated, returning, policies })
            }
            Bound::Write(write) => return Ok(self.write(*write, known)),
            Bound::Explain { statement, shape } => {
                let statement = Box::new(self.clone().statement(*statement, known)?);
                Body::Explain(Explain { statement, shape })
            }
            Bound::Define(define) => Body::Define(define),
            Bound::Utility(utility) => Body::Utility(utility),
            Bound::CopyQuery(query, options) => {
                let statement = self.clone().statement(Bound::Query(query), known)?;
                let source = CopySource::Query(Box::new(statement));
                Body::Utility(Utility::Copy(Copy { source, from: false, options, filter: None }))
            }
        };
        Ok((body, expected))
    }
}

fn rows(input: Logical, known: &dyn Statistics) -> Result<(super::plan::Gather, Estimate)> {
    let input = optimize::logical(input, known);
    optimize::fragment_of_rows(input, known).ok_or_else(|| Error::internal("a change of rows that are not scanned"))
}

fn all_folded(assignments: Vec<(usize, Expr)>) -> Vec<(usize, Expr)> {
    assignments.into_iter().map(|(position, value)| (position, optimize::folded(value))).collect()
}

/// ON CONFLICT with the constant parts of its expressions computed.
fn folded(on_conflict: OnConflict) -> OnConflict {
    let update = on_conflict.update.map(|update| ConflictUpdate {
        assignments: all_folded(update.assignments),
        condition: update.condition.map(optimize::folded),
    });
    OnConflict { update, ..on_conflict }
}

/// The short path of a plan that reads one row by its whole primary key and does nothing else but project.
fn point_read(plan: &Logical, known: &dyn Statistics) -> Result<Option<PointRead>> {
    let mut plan = plan;
    let mut project = None;
    if let Logical::Project { input, expressions } = plan {
        if expressions.iter().any(needs_coordinator) {
            return Ok(None);
        }
        project = Some(expressions.clone());
        plan = input;
    }
    if let Logical::Limit { input, limit: Some(limit), offset: None } = plan
        && (1.0..f64::INFINITY).contains(&optimize::estimate::literal_count(Some(limit)))
    {
        plan = input;
    }
    let Logical::Scan { table, columns, filter, with_key: false } = plan else { return Ok(None) };
    let access = optimize::access(table, columns, filter.clone(), optimize::Wanted::default(), known);
    let super::plan::Targets::PartitionOf(key) = access.targets else { return Ok(None) };
    if !access.point || !access.filter.is_empty() {
        return Ok(None);
    }
    let whole = project.is_none();
    let expressions = project.unwrap_or_default();
    let (positions, expressions) = if whole {
        (columns.clone(), expressions)
    } else {
        let (positions, _, expressions) = optimize::narrowed(columns, Vec::new(), expressions);
        (positions, expressions)
    };
    let mut stored = Vec::with_capacity(positions.len());
    for &position in &positions {
        let Some(column) = table.columns.get(position) else { return Ok(None) };
        stored.push((column.data_type, column.missing_value()?));
    }
    let in_order = expressions.len() == positions.len()
        && expressions
            .iter()
            .enumerate()
            .all(|(place, expr)| matches!(expr, Expr::Column { position, .. } if *position == place));
    let project = (!whole && !in_order).then_some(expressions);
    let types = match &project {
        Some(expressions) => expressions.iter().map(data_type).collect(),
        None => stored.iter().map(|(data_type, _)| *data_type).collect(),
    };
    Ok(Some(PointRead { table: table.clone(), key, positions, stored, project, types }))
}
