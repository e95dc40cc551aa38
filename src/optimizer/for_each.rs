//! Ways that read the keys for each record of an array: the outer rows of a lookup, or the rows of `(a, b) IN (SELECT …)`.
//!
//! The way is chosen for one record, whose values stand in the conditions as placeholders. These are slots from some number on, which
//! the scan's own filter does not use. [`Bound::ForEach`] then takes their place.

use super::access::Access;
use crate::{
    base::{ids::IndexId, types::DataType},
    catalog::Table,
    sql::{
        expr::Expr,
        plan::{
            Bound, Pruning, Targets,
            bounds::leading,
            expressions::{any, change, column},
        },
    },
};
use std::sync::Arc;

/// The placeholders of one scan.
#[derive(Clone, Copy)]
pub struct Placeholders {
    pub first_slot: usize,
}

impl Placeholders {
    /// The one with this number.
    pub fn get(self, number: usize, data_type: DataType) -> Expr {
        Expr::Subplan { number: self.first_slot + number, data_type }
    }

    fn number_of(self, expr: &Expr) -> Option<usize> {
        if let Expr::Subplan { number, .. } = expr { number.checked_sub(self.first_slot) } else { None }
    }

    pub fn is_read_by(self, expr: &Expr) -> bool {
        any(expr, &|part| self.number_of(part).is_some())
    }

    /// Whether bounds read them, and can be repeated. A GIN search cannot.
    pub fn are_in(self, bounds: &[Bound]) -> bool {
        !matches!(bounds, [Bound::Search(_)])
            && bounds.iter().flat_map(Bound::values).any(|value| self.is_read_by(value))
    }

    /// Makes a way for one record read those of an array. `field` gives the field for the number of a placeholder.
    pub fn repeat(
        self,
        access: &mut Access,
        table: &Arc<Table>,
        records: &Expr,
        field: &mut dyn FnMut(usize) -> usize,
    ) {
        let pruning = match std::mem::replace(&mut access.targets, Targets::All) {
            Targets::PartitionOf(_) => {
                let bounds = leading(&access.bounds, table.partition_positions().count());
                Some(Pruning { table: table.clone(), index: IndexId::PRIMARY, bounds })
            }
            Targets::Matching(pruning) | Targets::InOrder { pruning, .. } => Some(Arc::unwrap_or_clone(pruning)),
            Targets::All | Targets::Workers => None,
        };
        if let Some(mut pruning) = pruning {
            self.repeat_bounds(&mut pruning.bounds, records, field);
            access.targets = Targets::Matching(Arc::new(pruning));
        }
        self.repeat_bounds(&mut access.bounds, records, field);
        (access.point, access.in_order) = (false, None);
    }

    fn repeat_bounds(self, bounds: &mut Vec<Bound>, records: &Expr, field: &mut dyn FnMut(usize) -> usize) {
        if let [Bound::Skip { bounds, .. }] = &mut bounds[..] {
            return self.repeat_bounds(bounds, records, field);
        }
        if !self.are_in(bounds) {
            return;
        }
        for value in bounds.iter_mut().flat_map(Bound::values_mut) {
            change(value, &mut |part| {
                if let Some(number) = self.number_of(part) {
                    *part = column(field(number), part.data_type());
                }
            });
        }
        *bounds = vec![Bound::ForEach { records: records.clone(), bounds: std::mem::take(bounds) }];
    }
}

/// An operand without a cast to a wider integer. Integers of any width make keys, so its placeholder may claim the narrower type.
pub fn as_key(operand: &Expr) -> &Expr {
    match operand {
        Expr::Cast { operand: inner, to, .. } if is_widening(inner.data_type(), *to) => inner,
        _ => operand,
    }
}

fn is_widening(from: DataType, to: DataType) -> bool {
    super::key_value::is_integer(from) && super::key_value::is_integer(to) && from.length_bytes() <= to.length_bytes()
}
