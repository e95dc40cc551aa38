//! Decides whether a generic plan, which has parameters for the literals of a statement, may replace the plans of all its texts.

use super::plan_size::plans_of;
use crate::{
    base::ids::IndexId,
    catalog::{Index, StoredSql, Table},
    coordinator::execution::multi::each_scan,
    sql::{
        bind::literal_values::is_readable,
        expr::{Expr, function::AggregateFunction},
        parse::names_in,
        plan::{
            Bound, Node, Scan,
            expressions::{columns_of, conjuncts, walk},
        },
        program::Program,
        statement::{Body, Statement},
    },
};
use std::mem::discriminant;

/// Whether no other values would call for another plan. A row program that proves long hands over to the plan of the text.
pub fn suits_all_values(statement: &Statement) -> bool {
    if statement.dependencies.is_empty() || statement.sensitivity.is_some() || !reads_only_tables(statement) {
        return false;
    }
    if let Some(Program::ChangePrefix(program)) = &statement.program {
        // For other values, an index on the columns of its filter may be better.
        return program.change.code.filter.is_none();
    }
    // Only the program of a point read may run subqueries.
    statement.program.as_ref().is_some_and(Program::replaces_plan) && !matches!(statement.body, Body::PointRead(_))
        || scans(statement).iter().all(|scan| is_by_key(scan))
        || is_exact_total(statement)
}

/// Whether a plan gives one row, and is the best one however many it reads.
pub fn is_exact_total(statement: &Statement) -> bool {
    // Such as a sum over a range: it reads no entry in vain, and looks up no row.
    let is_exact = |scan: &Scan| {
        scan.filter.is_none() && !scan.bounds.is_empty() && (scan.covered || scan.index == IndexId::PRIMARY)
    };
    statement.estimate.rows <= 1.0
        && matches!(scans(statement)[..], [scan] if is_exact(scan))
        && all_nodes(statement, ignores_order)
}

/// False if the order of another index could let an operator stop early, which pays for a value with many rows.
fn ignores_order(node: &Node) -> bool {
    use AggregateFunction::{Maximum, Minimum, Registered};
    match node {
        Node::Scan(_) | Node::Gather(_) | Node::Filter { .. } | Node::Project { .. } | Node::Limit { .. } => true,
        Node::Aggregate { groups, aggregates, .. } => {
            // `min` and `max` of some types are registered functions.
            groups.is_empty() && !aggregates.iter().all(|it| matches!(it.function, Minimum | Maximum | Registered(_)))
        }
        _ => false,
    }
}

/// Whether a generic plan has the columns, the privileges and the scans of the plan of one text.
pub fn is_like(generic: &Statement, own: &Statement) -> bool {
    let outline = |statement: &Statement| {
        let of_scan = |scan: &Scan| (scan.table.id, scan.index, scan.bounds.len(), scan.filter.is_some(), scan.reverse);
        let scans = Vec::from_iter(scans(statement).into_iter().map(of_scan));
        (
            discriminant(&statement.body),
            statement.program.as_ref().filter(|it| it.replaces_plan()).map(Program::name),
            scans,
        )
    };
    generic.fields == own.fields
        && generic.needs == own.needs
        && generic.dependencies == own.dependencies
        && outline(generic) == outline(own)
}

/// For each parameter, whether it may stand for any literal. It may not if its value could select a partial or expression index.
pub fn free_parameters(generic: &Statement) -> Vec<bool> {
    let mut free = Vec::from_iter(generic.parameters.iter().copied().map(is_readable));
    let mut fix = |expr: &Expr| {
        walk(expr, &mut |part| {
            if let Expr::Parameter { number, .. } = part
                && let Some(is_free) = free.get_mut(*number)
            {
                *is_free = false;
            }
        });
    };
    for scan in scans(generic).into_iter().filter(|scan| !is_by_key(scan)) {
        let (table, key) = (&*scan.table, key_positions(scan));
        let others = || table.indexes.iter().filter(|index| index.id != scan.index);
        let in_any = positions_in(table, others().flat_map(Index::stored_sql));
        for part in scan.filter.iter().cloned().flat_map(conjuncts) {
            if columns_of(&part).into_iter().filter_map(|place| scan.columns.get(place)).any(|it| in_any.contains(it)) {
                fix(&part);
            }
        }
        let in_predicates = positions_in(table, others().filter_map(|index| index.predicate.as_ref()));
        for (place, bound) in scan.bounds.iter().enumerate() {
            let is_of_one = matches!(bound, Bound::Equal(_) | Bound::In(_) | Bound::Range { .. });
            let mut bounded = key.iter().skip(place).take(if is_of_one { 1 } else { key.len() });
            // The key may be an expression, which any predicate could repeat.
            if bounded.any(|it| in_predicates.contains(it) || *it >= table.columns.len() && !in_predicates.is_empty()) {
                bound.values().into_iter().for_each(&mut fix);
            }
        }
    }
    free
}

/// The columns that stored expressions may name.
fn positions_in<'a>(table: &Table, expressions: impl Iterator<Item = &'a StoredSql>) -> Vec<usize> {
    let mut positions = Vec::new();
    for sql in expressions {
        let names = names_in(sql.text());
        let recorded = sql.meanings().row.iter().map(|(id, name)| (usize::from(id.0), name));
        let present = table.live_columns().map(|(position, column)| (position, &column.name));
        positions
            .extend(recorded.chain(present).filter(|(_, name)| names.contains(*name)).map(|(position, _)| position));
    }
    positions
}

fn scans(statement: &Statement) -> Vec<&Scan> {
    let mut scans = Vec::new();
    for plan in plans_of(statement) {
        each_scan(plan, &mut |scan| scans.push(scan));
    }
    scans
}

fn key_positions(scan: &Scan) -> Vec<usize> {
    match scan.table.index(scan.index) {
        Some(index) => index.columns.iter().map(|part| usize::from(part.column.0)).collect(),
        None => scan.table.key_positions().collect(),
    }
}

/// Whether a scan finds at most one row for each of its keys.
fn is_by_key(scan: &Scan) -> bool {
    (scan.index == IndexId::PRIMARY || scan.table.index(scan.index).is_some_and(|index| index.unique))
        && scan.bounds.len() >= key_positions(scan).len().max(1)
        && scan.bounds.iter().all(|bound| matches!(bound, Bound::Equal(_) | Bound::In(_)))
}

fn reads_only_tables(statement: &Statement) -> bool {
    all_nodes(statement, |node| !matches!(node, Node::Virtual { .. } | Node::Past(_) | Node::Generate { .. }))
}

fn all_nodes(statement: &Statement, holds: fn(&Node) -> bool) -> bool {
    let mut pending = Vec::from_iter(plans_of(statement));
    while let Some(node) = pending.pop() {
        if !holds(node) {
            return false;
        }
        pending.extend(node.inputs());
    }
    true
}
