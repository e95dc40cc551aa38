//! Finds the changes that can be row programs, and compiles them from their general plans.

use super::{
    KeyFormat, Program,
    change::{Action, Code, CompiledChange, Results},
    is_plain, is_repeatable, only_draws,
    parent::Parent,
    prefix, reads_clock,
    scalar::{is_leaf, is_supported},
    write::{ChangeProgram, InsertProgram},
};
use crate::{
    base::{
        ids::IndexId,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, Index, Table, publication},
    sql::{
        expr::{
            Expr,
            evaluate::own_volatility,
            function::{Function, Volatility},
            functions::{locks::waits_for_update, sequences::plain_draw},
            host::SequenceCall,
        },
        modify::unique_positions,
        plan::{
            Gather, Node, Scan, Targets,
            expressions::{any, column, columns, is_free_of_columns, is_volatile, move_columns, size, substitute},
            write::{ChangeSource, Conflict, RowProgram, WritePlan},
        },
        statement::{Body, MultiUse, Statement},
    },
};
use std::{borrow::Cow, sync::Arc};

/// Parts of all expressions of a change together. It bounds the memory of those that a core keeps for other nodes.
const PARTS_MAX: usize = 512;

/// The program of INSERT, UPDATE or DELETE, if it can have one.
pub(super) fn compile(statement: &Statement, catalog: &Catalog) -> Option<Program> {
    if statement.multi_use != MultiUse::None || !statement.subplans.is_empty() {
        return None;
    }
    let returned = |table: &Table, list: &Option<Vec<Expr>>| {
        let live = Vec::from_iter(table.live_columns().map(|(position, _)| position));
        Some(Results { checks: Vec::new(), returning: placed(list.iter().flatten(), &live)? })
    };
    match &statement.body {
        Body::Insert(plan) => {
            insert(&plan.table, &plan.input, returned(&plan.table, &plan.returning)?, Vec::new(), catalog)
        }
        Body::Update(plan) => {
            let (scan, key) = changed_rows(&plan.input, statement, catalog)?;
            let values = placed(plan.assignments.iter().map(|(_, value)| value), &scan.columns)?;
            let positions = plan.assignments.iter().map(|(position, _)| *position).collect();
            by_key(
                (scan, &key),
                Action::Update { positions, values },
                returned(&plan.table, &plan.returning)?,
                false,
                catalog,
            )
        }
        Body::Delete(plan) => {
            let (scan, key) = changed_rows(&plan.input, statement, catalog)?;
            by_key((scan, &key), Action::Delete, returned(&plan.table, &plan.returning)?, false, catalog)
        }
        Body::Write(plan) => of_pipeline(plan, catalog),
        _ => None,
    }
}

/// The program of a change that needs the write pipeline only for CHECK constraints, ON CONFLICT, the parents of a new row or a
/// publication.
fn of_pipeline(plan: &WritePlan, catalog: &Catalog) -> Option<Program> {
    let change = plan.change.as_ref().filter(|change| plan.prelude.is_empty() && change.view_checks.is_none())?;
    let (rules, table) = (&*change.rules, &change.rules.table);
    let computes = rules.domains.is_some() || rules.generated.is_some();
    if change.policies.is_some()
        || rules.is_view
        || computes
        || !rules.triggers.is_empty()
        || table.indexes.iter().any(Index::needs_pipeline)
    {
        return None;
    }
    let stored = Vec::from_iter(0..table.columns.len());
    let results = Results {
        checks: inlined(rules.checks.as_ref().map(|(_, checks)| checks), &stored)?,
        returning: inlined(change.returning.as_ref(), &rules.live)?,
    };
    match (&change.source, &change.conflict) {
        (ChangeSource::Insert, None) if change.may_load => {
            insert(table, &plan.input, results, Parent::all_of(table, catalog)?, catalog)
        }
        (ChangeSource::Insert, Some(conflict)) if table.foreign_keys.is_empty() => {
            upsert((table, &rules.live), &plan.input, conflict, results, catalog)
        }
        (ChangeSource::Update(positions), None) => {
            let (gather, outer) = below_projection(&plan.input)?;
            let Node::Gather(gather) = gather else { return None };
            let (scan, inner) = below_projection(&gather.input)?;
            // The outer projection may name a random value twice.
            if outer.is_some() && inner.into_iter().flatten().any(is_volatile) {
                return None;
            }
            let (scan, key) = lookup(gather, scan).filter(|(scan, _)| scan.table.id == table.id)?;
            let mut values = outer.map_or_else(|| columns(gather.types.iter().copied()), <[Expr]>::to_vec);
            values.drain(..values.len().checked_sub(positions.len())?);
            values.iter_mut().for_each(|value| substitute(value, inner.unwrap_or_default()));
            let action = Action::Update { positions: positions.clone(), values: placed(&values, &scan.columns)? };
            by_key((scan, key), action, results, true, catalog)
        }
        (ChangeSource::Delete, None) if table.referenced_by.is_empty() && publication::is_published(catalog, table) => {
            let (Node::Gather(gather), _) = below_projection(&plan.input)? else { return None };
            let found =
                lookup(gather, below_projection(&gather.input)?.0).filter(|(scan, _)| scan.table.id == table.id);
            by_key(found?, Action::Delete, Results { checks: Vec::new(), ..results }, true, catalog)
        }
        _ => None,
    }
}

/// The program of a query that locks one row FOR UPDATE.
pub(super) fn lock(statement: &Statement, catalog: &Catalog) -> Option<Arc<ChangeProgram>> {
    let Body::Query(node) = &statement.body else { return None };
    let (Node::Filter { input, predicate }, Some(outputs)) = below_projection(node)? else { return None };
    let (Node::Gather(gather), outer) = below_projection(input).filter(|_| waits_for_update(predicate))? else {
        return None;
    };
    let (scan, inner) = below_projection(&gather.input)?;
    let ((scan, key), mut values) = (lookup(gather, scan)?, outputs.to_vec());
    for inputs in [outer, inner].into_iter().flatten() {
        values.iter_mut().for_each(|value| substitute(value, inputs));
        values.iter().all(is_plain).then_some(())?;
    }
    let returning = placed(&values, &scan.columns).filter(|values| !values.is_empty())?;
    match by_key((scan, key), Action::Lock, Results { checks: Vec::new(), returning }, true, catalog)? {
        Program::Change(program) => Some(program),
        _ => None,
    }
}

/// The input and the expressions of a projection, which must have no side effects. Any other operator stands for itself.
fn below_projection(node: &Node) -> Option<(&Node, Option<&[Expr]>)> {
    let Node::Project { input, expressions } = node else { return Some((node, None)) };
    expressions.iter().all(is_repeatable).then_some((&**input, Some(&expressions[..])))
}

/// The scan and the key of a fragment that reads one row by its primary key.
fn lookup<'a>(gather: &'a Gather, fragment: &'a Node) -> Option<(&'a Scan, &'a [Expr])> {
    let (Node::Scan(scan), Targets::PartitionOf(key)) = (fragment, &gather.targets) else { return None };
    (scan.with_key && scan.index == IndexId::PRIMARY && scan.bounds.len() == key.len()).then_some((scan, &key[..]))
}

/// The scan of a plain UPDATE or DELETE, with its whole key or a prefix.
fn changed_rows<'a>(
    gather: &'a Gather,
    statement: &Statement,
    catalog: &Catalog,
) -> Option<(&'a Scan, Cow<'a, [Expr]>)> {
    match lookup(gather, &gather.input) {
        Some((scan, key)) => Some((scan, Cow::Borrowed(key))),
        None => prefix::scan_of(gather, statement.estimate.rows, catalog).map(|(scan, key)| (scan, Cow::Owned(key))),
    }
}

fn is_scalar(expr: &Expr) -> bool {
    is_leaf(expr) || is_repeatable(expr) && !any(expr, &|part| !is_supported(part))
}

/// Copies of expressions in which column `n` has become `positions[n]`. `None` if a program cannot evaluate them.
fn placed<'e>(expressions: impl IntoIterator<Item = &'e Expr>, positions: &[usize]) -> Option<Vec<Expr>> {
    let is_unknown = |part: &Expr| matches!(part, Expr::Column { position, .. } if *position >= positions.len());
    let place = |expr: &Expr| {
        let mut copy = (is_scalar(expr) && !any(expr, &is_unknown)).then(|| expr.clone())?;
        move_columns(&mut copy, &|place| positions[place]);
        Some(copy)
    };
    expressions.into_iter().map(place).collect()
}

/// The same for expressions of the pipeline. Those that need a privilege stay there.
fn inlined(program: Option<&RowProgram>, positions: &[usize]) -> Option<Vec<Expr>> {
    let Some(program) = program else { return Some(Vec::new()) };
    let inputs = program.inputs.iter().map(|(place, _)| positions.get(*place).copied()).collect::<Option<Vec<_>>>()?;
    placed(&program.expressions, &inputs).filter(|_| program.routines.is_empty())
}

/// The only row of VALUES, by stored position.
fn only_row(table: &Table, input: &Node) -> Option<Vec<Expr>> {
    let Node::Values { rows, .. } = input else { return None };
    let [row] = &rows[..] else { return None };
    // A copy of a large expression would need much stack and memory.
    let mut live = row.iter().map(|value| (size(value) <= PARTS_MAX).then(|| value.clone()));
    let values = table.columns.iter().map(|column| match column.dropped {
        true => Some(Expr::Literal { value: Value::Null, data_type: column.data_type }),
        false => live.next()?,
    });
    values.collect()
}

fn insert(
    table: &Arc<Table>,
    input: &Node,
    results: Results,
    parents: Vec<Parent>,
    catalog: &Catalog,
) -> Option<Program> {
    let values = only_row(table, input)?;
    results.checks.iter().chain(&results.returning).all(is_plain).then_some(())?;
    let is_scalar = values.iter().all(is_scalar);
    let is_plain = is_scalar && parents.is_empty() && values.iter().all(is_plain);
    let may_be_held =
        parents.is_empty() && results.returning.is_empty() && (is_scalar || values.iter().all(only_draws));
    Some(Program::Insert(Arc::new(InsertProgram {
        may_be_held,
        is_published: publication::is_published(catalog, table),
        draws: if is_scalar { Vec::new() } else { draws_of(&values) },
        table: table.clone(),
        values,
        is_scalar,
        is_plain,
        results,
        parents,
    })))
}

/// See [`InsertProgram::draws`]. The other values are computed first and a draw may wait, so they must not read the clock.
fn draws_of(values: &[Expr]) -> Vec<(usize, SequenceCall)> {
    if !values.iter().all(|value| plain_draw(value).is_some() || is_scalar(value) && !any(value, &reads_clock)) {
        return Vec::new();
    }
    values.iter().enumerate().filter_map(|(position, value)| Some((position, plain_draw(value)?))).collect()
}

fn upsert(
    (table, live): (&Arc<Table>, &[usize]),
    input: &Node,
    conflict: &Conflict,
    results: Results,
    catalog: &Catalog,
) -> Option<Program> {
    if conflict.clause.arbiters != [IndexId::PRIMARY] {
        return None;
    }
    let row = only_row(table, input).filter(|row| row.iter().all(is_scalar))?;
    let both = Vec::from_iter(live.iter().copied().chain(live.iter().map(|position| row.len() + position)));
    let (filter, action) = match conflict.update.as_deref() {
        None => (None, Action::Keep),
        // The pipeline locks the row FOR UPDATE then, even if the key stays the same.
        Some(update) if update.condition.is_some() && assigns_unique_key(table, &update.positions) => return None,
        Some(update) => (
            inlined(update.condition.as_ref(), &both)?.pop(),
            Action::Update { positions: update.positions.clone(), values: inlined(Some(&update.values), &both)? },
        ),
    };
    finish(table, Code { inserts: true, filter, action, results, looks_first: true }, row, &[], catalog)
}

fn by_key(
    (scan, key): (&Scan, &[Expr]),
    action: Action,
    results: Results,
    looks_first: bool,
    catalog: &Catalog,
) -> Option<Program> {
    let filter = placed(&scan.filter, &scan.columns)?.pop();
    finish(&scan.table, Code { inserts: false, filter, action, results, looks_first }, Vec::new(), key, catalog)
}

fn assigns_unique_key(table: &Table, positions: &[usize]) -> bool {
    unique_positions(table).any(|position| positions.contains(&position))
}

/// Whether new values at these positions may move the row, or concern a foreign key.
fn assigns_reference(table: &Table, positions: &[usize]) -> bool {
    let referencing = table.foreign_keys.iter().flat_map(|key| &key.columns).map(|column| usize::from(column.0));
    table.key_positions().chain(referencing).any(|position| positions.contains(&position))
        || !table.referenced_by.is_empty() && assigns_unique_key(table, positions)
}

/// Splits a change into what the coordinator and the tablet compute. `constants` has the row to insert, or else `key` is given.
fn finish(
    table: &Arc<Table>,
    mut code: Code,
    mut constants: Vec<Expr>,
    key: &[Expr],
    catalog: &Catalog,
) -> Option<Program> {
    // A program that gives up would give a random condition a second chance.
    if code.filter.iter().chain(&code.results.checks).chain(key).any(is_volatile) {
        return None;
    }
    let values: &mut [Expr] = match &mut code.action {
        Action::Update { positions, .. } if assigns_reference(table, positions) => return None,
        Action::Update { values, .. } => values,
        Action::Delete | Action::Keep | Action::Lock => &mut [],
    };
    let (Results { checks, returning }, mut parts) = (&mut code.results, 0);
    for expression in values.iter_mut().chain(&mut code.filter).chain(checks).chain(returning) {
        // Arguments are computed before the row is locked, so the row's time could go backwards.
        if any(expression, &reads_clock) {
            return None;
        }
        hoist(expression, table.columns.len(), &mut constants);
        parts += size(expression);
        if parts > PARTS_MAX || any(expression, &reads_session) {
            return None;
        }
    }
    let arguments = constants.len();
    constants.extend(placed(key, &[])?);
    let key: Vec<usize> =
        if code.inserts { table.key_positions().collect() } else { (arguments..constants.len()).collect() };
    let format = KeyFormat::new(table, IndexId::PRIMARY)?;
    let is_whole = format.width() == key.len();
    let is_published = !matches!(code.action, Action::Lock) && publication::is_published(catalog, table);
    let frees_published_value = is_published
        && matches!(&code.action, Action::Update { positions, .. }
            if publication::may_free_unique(table, |position| positions.contains(&position)));
    let change = Arc::new(CompiledChange::new(table.clone(), code));
    let is_plain = !constants.iter().any(is_volatile);
    let program = Arc::new(ChangeProgram {
        change,
        is_plain,
        is_published,
        frees_published_value,
        constants,
        arguments,
        key,
        format,
    });
    if is_whole {
        return Some(Program::Change(program));
    }
    // All rows get the same arguments, so none may be random.
    (is_plain && !program.change.may_spread && !program.change.code.looks_first)
        .then_some(Program::ChangePrefix(program))
}

/// Moves the parts that name no column to `arguments`, which follow the `width` columns of the row.
fn hoist(expr: &mut Expr, width: usize, arguments: &mut Vec<Expr>) {
    if is_free_of_columns(expr) {
        let argument = column(width + arguments.len(), expr.data_type());
        return arguments.push(std::mem::replace(expr, argument));
    }
    expr.children_mut().into_iter().for_each(|part| hoist(part, width, arguments));
}

/// Whether a part of an expression may need the session. Even an immutable call does, for the labels of an enum.
fn reads_session(part: &Expr) -> bool {
    let is_mutable = own_volatility(part) != Volatility::Immutable;
    let Expr::Call { function, arguments, data_type } = part else { return is_mutable };
    let mut types = arguments.iter().map(Expr::data_type).chain([*data_type]);
    if *function == Function::Concatenate {
        // Only the overloads that convert a value to text are not immutable.
        return !types.all(|it| it == DataType::of(TypeKind::Text));
    }
    is_mutable || function.reads_catalog() || function.reads_settings() || types.any(|it| it.kind.user_oid().is_some())
}
