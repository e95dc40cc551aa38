//! Decides whether an UPDATE or DELETE can be a [`Program::ChangePrefix`](super::Program::ChangePrefix).

use super::{change::PREFIX_ROWS_MAX, is_plain};
use crate::{
    base::ids::IndexId,
    catalog::Catalog,
    sql::{
        expr::Expr,
        plan::{Bound, Gather, Node, Scan},
    },
};

/// The scan of a change of so many `rows`, and the values of its first key columns, if those rows are few and lie side by side.
pub(super) fn scan_of<'a>(gather: &'a Gather, rows: f64, catalog: &Catalog) -> Option<(&'a Scan, Vec<Expr>)> {
    let Node::Scan(scan) = &*gather.input else { return None };
    let (table, given) = (&*scan.table, scan.bounds.len());
    let is_prefix =
        scan.with_key && scan.index == IndexId::PRIMARY && (1..table.key_positions().count()).contains(&given);
    if !is_prefix || table.id.is_temporary() || rows > PREFIX_ROWS_MAX as f64 {
        return None;
    }
    let is_ordered = catalog.keyspace(table.keyspace)?.partitioner().is_ordered();
    (is_ordered || given >= table.partition_positions().count()).then_some(())?;
    let value = |bound: &Bound| match bound {
        Bound::Equal(value) if is_plain(value) => Some(value.clone()),
        _ => None,
    };
    Some((scan, scan.bounds.iter().map(value).collect::<Option<_>>()?))
}
