//! Scans: the way to the rows, with no more columns than are needed.

use super::{Part, Place, Placed, appended, partitioning::Partitioning, project};
use crate::{
    catalog::Table,
    sql::{
        expr::Expr,
        optimize::{
            access::{Access, Wanted, access},
            cost,
        },
        plan::{
            Gather, Node, Scan, Targets,
            estimate::Estimate,
            expressions::{add_columns, conjunction, move_columns},
            logical::{Logical, scan_types},
            statistics::Statistics,
        },
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// The fragment of an UPDATE or DELETE: its scan with keys, and nothing above it.
pub fn fragment_of_rows(plan: Logical, known: &dyn Statistics) -> Option<(Gather, Estimate)> {
    let Logical::Scan { table, columns, filter, with_key } = plan else { return None };
    // The binder leaves a change to the write pipeline if it is better served by a union.
    let access = Access { union: Vec::new(), ..access(&table, &columns, filter, Wanted::default(), known) };
    let Placed { node, types, place, estimate } = through(table, columns, with_key, access);
    let Place::Fragment(part) = place else { return None };
    let rows = estimate.rows;
    let estimate = Estimate::over(vec![estimate], rows, 0.0);
    Some((Gather::new(Arc::new(node), part.targets, types), estimate))
}

/// A scan that puts out all its columns.
pub fn placed(
    table: Arc<Table>,
    columns: Vec<usize>,
    filter: Vec<Expr>,
    with_key: bool,
    known: &dyn Statistics,
) -> Placed {
    let read: BTreeSet<usize> = (0..columns.len()).collect();
    let wanted = Wanted { read: (!with_key).then_some(&read), order: None };
    let access = access(&table, &columns, filter, wanted, known);
    through(table, columns, with_key, access)
}

/// A scan that reads only what the projection and what is left of the filter need: columns that bounds take care of
/// are not read.
pub fn projected(
    table: Arc<Table>,
    columns: Vec<usize>,
    filter: Vec<Expr>,
    expressions: Vec<Expr>,
    known: &dyn Statistics,
) -> Placed {
    let mut read = BTreeSet::new();
    expressions.iter().for_each(|expr| add_columns(expr, &mut read));
    let access = access(&table, &columns, filter, Wanted { read: Some(&read), order: None }, known);
    let project_one = |mut access: Access, expressions: Vec<Expr>| {
        let left = std::mem::take(&mut access.filter);
        let (columns, filter, expressions) = narrowed(&columns, left, expressions);
        project(through(table.clone(), columns, false, Access { filter, ..access }), expressions)
    };
    if access.union.is_empty() {
        return project_one(access, expressions);
    }
    united(&table, access.union.into_iter().map(|one| project_one(one, expressions.clone())).collect(), access.rows)
}

/// The scan of a way that was chosen.
pub fn through(table: Arc<Table>, columns: Vec<usize>, with_key: bool, access: Access) -> Placed {
    if !access.union.is_empty() {
        let scans = access.union.into_iter().map(|one| through(table.clone(), columns.clone(), with_key, one));
        return united(&table, scans.collect(), access.rows);
    }
    let types = scan_types(&table, &columns, with_key);
    let Access { index, bounds, filter, targets, in_order, covered, rows, cost, .. } = access;
    // Entries of a global index lie at the position of their own columns, not with their rows.
    let at_home = table.index(index).is_none_or(|index| !index.is_global());
    let place_of = |column: usize| columns.iter().position(|&stored| stored == column);
    let hashed: Option<Vec<usize>> = table.partition_positions().map(place_of).collect();
    // Equal values of `jsonb` with keys of text may lie in different partitions.
    let is_by_value = table.partition_positions().all(|position| table.columns[position].data_type.has_ordered_keys());
    let hashed = hashed.filter(|key| at_home && is_by_value && !key.is_empty());
    let hashed = Partitioning::by_columns(hashed.unwrap_or_default());
    let part = Part { targets, keyspace: Some(table.keyspace_of(index)), hashed, order: Vec::new() };
    let scan = Scan {
        index,
        bounds,
        filter: conjunction(filter),
        reverse: in_order.unwrap_or(false),
        ordered: in_order.is_some(),
        covered,
        ..Scan::whole(table, columns, with_key)
    };
    Placed { node: Node::Scan(scan), types, place: Place::Fragment(part), estimate: Estimate::leaf(rows, cost) }
}

/// The rows of the scans of a union. Those of a multi-leader table share a fragment: only one replica can give them one snapshot.
fn united(table: &Table, scans: Vec<Placed>, rows: f64) -> Placed {
    if !table.is_multi() {
        return appended(scans, rows);
    }
    let types = scans.first().map(|scan| scan.types.clone()).unwrap_or_default();
    let (inputs, estimates) = scans.into_iter().map(|scan| (scan.node, scan.estimate)).unzip();
    let part = Part {
        targets: Targets::All,
        keyspace: Some(table.keyspace),
        hashed: Partitioning::default(),
        order: Vec::new(),
    };
    let estimate = Estimate::over(estimates, rows, rows * cost::PASSED);
    Placed { node: Node::Append { inputs }, types, place: Place::Fragment(part), estimate }
}

/// The columns that a filter and expressions need, and both over these.
pub fn narrowed(
    columns: &[usize],
    mut filter: Vec<Expr>,
    mut expressions: Vec<Expr>,
) -> (Vec<usize>, Vec<Expr>, Vec<Expr>) {
    let mut read = BTreeSet::new();
    filter.iter().chain(&expressions).for_each(|expr| add_columns(expr, &mut read));
    let read: Vec<usize> = read.into_iter().collect();
    let place = |position: usize| read.binary_search(&position).unwrap_or(position);
    filter.iter_mut().chain(&mut expressions).for_each(|expr| move_columns(expr, &place));
    let columns = read.iter().filter_map(|&position| columns.get(position).copied()).collect();
    (columns, filter, expressions)
}
