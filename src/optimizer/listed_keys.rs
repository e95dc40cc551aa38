//! Plans a constraint's search for many keys of several columns, with one seek for each key.
//!
//! A list of values for each column would seek every combination of them. So the way is chosen for one unknown key, and its bounds are
//! repeated for all keys.

use super::{
    access::{Wanted, plain_access},
    equality::equal,
};
use crate::{
    base::{fiber, ids::IndexId, value::Value},
    catalog::Table,
    sql::{
        expr::Expr,
        plan::{
            Bound, Gather, Node, Pruning, Scan, Targets,
            bounds::leading,
            expressions::{any, change, conjunction},
            logical::scan_types,
            statistics::Statistics,
        },
    },
};
use std::sync::Arc;

/// A search for `columns` and the key of the rows whose `operands` equal one of `keys`.
pub struct ListedKeys<'a> {
    pub table: &'a Arc<Table>,
    pub columns: &'a [usize],
    pub operands: &'a [Expr],
    pub keys: &'a [Vec<Value>],
    /// For each operand, the condition that it has the value of any key.
    pub lists: &'a [Expr],
}

impl ListedKeys<'_> {
    /// `None` if a scan with the lists does as well, or if a key has a NULL, which a partial index may lack.
    pub fn plan(&self, known: &dyn Statistics) -> Option<Node> {
        let ListedKeys { table, columns, operands, keys, lists } = *self;
        let multiplies = lists.iter().filter(|list| matches!(list, Expr::InList { .. })).count() > 1;
        let is_possible = multiplies && known.prefers_keys(table) && !table.is_multi();
        if !is_possible || keys.iter().flatten().any(Value::is_null) {
            return None;
        }
        let is_given = |(number, operand): (usize, &Expr)| {
            equal(operand.clone(), Expr::Subplan { number, data_type: operand.data_type() })
        };
        let conditions = operands.iter().enumerate().map(is_given).collect();
        let access = plain_access(table, columns, conditions, Wanted::default(), known);
        let pruning = match &access.targets {
            Targets::PartitionOf(_) => {
                Some((IndexId::PRIMARY, leading(&access.bounds, table.partition_positions().count())))
            }
            Targets::Matching(pruning) => Some((pruning.index, pruning.bounds.clone())),
            _ => None,
        };
        let pruning = pruning
            .and_then(|(index, bounds)| Some(Pruning { table: table.clone(), index, bounds: self.repeated(&bounds)? }));
        let targets = pruning.map_or(Targets::All, |pruning| Targets::Matching(Arc::new(pruning)));
        let is_open = |place: &usize| {
            access
                .filter
                .iter()
                .any(|it| any(it, &|part| matches!(part, Expr::Subplan { number, .. } if number == place)))
        };
        let filter = conjunction((0..lists.len()).filter(is_open).map(|place| lists[place].clone()).collect());
        let bounds = self.repeated(&access.bounds)?;
        let scan = Scan { index: access.index, bounds, filter, ..Scan::whole(table.clone(), columns.to_vec(), true) };
        Some(Node::Gather(Gather::new(Arc::new(Node::Scan(scan)), targets, scan_types(table, columns, true))))
    }

    /// The bounds for all keys, if those for the unknown one are equalities.
    fn repeated(&self, bounds: &[Bound]) -> Option<Vec<Bound>> {
        let with_key = |bound: &Bound, key: &[Value]| {
            let Bound::Equal(mut value) = bound.clone() else { return None };
            fiber::charge(100);
            change(&mut value, &mut |part| {
                if let Expr::Subplan { number, data_type } = *part {
                    *part = Expr::Literal { value: key[number].clone(), data_type };
                }
            });
            Some(Bound::Equal(value))
        };
        let lists = self.keys.iter().map(|key| bounds.iter().map(|bound| with_key(bound, key)).collect());
        let lists: Vec<Vec<Bound>> = lists.collect::<Option<_>>()?;
        (!bounds.is_empty()).then(|| vec![Bound::Any(lists)])
    }
}
