//! The ways in which an index lookup join can find the rows for a batch of keys.
//!
//! The keys arrive in a slot as an array. For one column that is a condition like any other. For several columns the array holds
//! records, and each bound of the scan takes the next field (see [`spans`](crate::sql::spans)).

use super::{
    access::{Access, Wanted, plain_access},
    candidates::ARRAY_GUESS,
    equality::equal,
    order::Order,
};
use crate::{
    base::{
        ids::IndexId,
        types::{DataType, TypeKind},
    },
    catalog::Table,
    sql::{
        expr::{Comparison, Expr, function::Function},
        plan::{
            Bound, Pruning, Targets,
            expressions::{BOOL, any},
            statistics::Statistics,
        },
    },
};
use std::{collections::BTreeSet, sync::Arc};

const RECORD: DataType = DataType::of(TypeKind::Record);

/// A column of the scan, and the value over the outer row, of the same type, that it must equal.
pub struct Key {
    pub column: Expr,
    pub value: Expr,
}

/// The scan whose rows are looked up.
pub struct Target<'a> {
    pub table: &'a Arc<Table>,
    pub columns: &'a [usize],
    pub filter: &'a [Expr],
    pub with_key: bool,
    /// Gets the keys. The filter reads neither this slot nor a later one.
    pub slot: usize,
    pub known: &'a dyn Statistics,
}

/// A scan that reads at least the rows with the keys in the slot.
pub struct Way {
    pub access: Access,
    /// What goes into the slot for an outer row.
    pub key: Expr,
    /// `None` if no index serves the keys.
    pub cost_per_key: Option<f64>,
}

impl Target<'_> {
    /// The way by each key alone, and the one by several together if there is one.
    pub fn ways(&self, keys: &[Key]) -> Vec<Way> {
        keys.iter().map(|key| self.by_one(key)).chain(self.by_several(keys)).collect()
    }

    fn access(&self, conditions: Vec<Expr>, order: Option<Order<'_>>) -> Access {
        let read: BTreeSet<usize> = (0..self.columns.len()).collect();
        let wanted = Wanted { read: (!self.with_key).then_some(&read), order };
        plain_access(self.table, self.columns, [self.filter.to_vec(), conditions].concat(), wanted, self.known)
    }

    fn by_one(&self, key: &Key) -> Way {
        let access = self.access(vec![is_among(key.column.clone(), self.slot)], None);
        let reads_slot = |bound: &Bound| matches!(bound, Bound::In(values) if matches!(values[..], [Expr::Subplan { number, .. }] if number == self.slot));
        let bounds = if let [Bound::Skip { bounds, .. }] = &access.bounds[..] { bounds } else { &access.bounds };
        let cost_per_key = bounds.iter().any(reads_slot).then_some(access.cost / ARRAY_GUESS);
        Way { access, key: key.value.clone(), cost_per_key }
    }

    /// The read by the whole primary key, if there is one, however small the table is: for an outer side of one row.
    pub fn by_point(&self, key: &Key) -> Option<Way> {
        let data_type = key.column.data_type();
        let mut access = self.by_equalities(std::slice::from_ref(key), None);
        access.filter.retain(|part| !self.reads_key(part));
        if !access.point || self.take_fields(&mut access.bounds, data_type)?.len() != 1 {
            return None;
        }
        let targets = Targets::Matching(Arc::new(self.pruning_of_point(&access)));
        let cost_per_key = Some(access.cost);
        Some(Way { access: Access { point: false, targets, ..access }, key: key.value.clone(), cost_per_key })
    }

    fn pruning_of_point(&self, access: &Access) -> Pruning {
        let bounds = access.bounds.iter().take(self.table.partition_positions().count()).cloned().collect();
        Pruning { table: self.table.clone(), index: IndexId::PRIMARY, bounds }
    }

    /// A read of one combination, with a slot for each key.
    fn by_equalities(&self, keys: &[Key], order: Option<Order<'_>>) -> Access {
        let is_fixed = |(number, key): (usize, &Key)| {
            equal(key.column.clone(), Expr::Subplan { number, data_type: key.column.data_type() })
        };
        self.access((self.slot..).zip(keys).map(is_fixed).collect(), order)
    }

    fn by_several(&self, keys: &[Key]) -> Option<Way> {
        if keys.len() < 2 {
            return None;
        }
        let mut access = self.by_equalities(keys, None);
        // The join checks them again.
        access.filter.retain(|part| !self.reads_key(part));
        self.for_all(access, keys).filter(|way| matches!(&way.key, Expr::Row(fields) if fields.len() > 1))
    }

    /// The way by an index whose bounds are all conditions, and that has the rows of each combination of keys in an order.
    pub fn in_order(&self, keys: &[Key], order: Order<'_>) -> Option<Way> {
        let access = self.by_equalities(keys, Some(order));
        if access.in_order.is_some() && access.filter.is_empty() { self.for_all(access, keys) } else { None }
    }

    /// Puts the array in the place of the slots of [`Target::by_equalities`].
    fn for_all(&self, mut access: Access, keys: &[Key]) -> Option<Way> {
        if keys.iter().any(|key| key.column.data_type().kind.is_row()) {
            return None;
        }
        let element = if let [key] = keys { key.column.data_type() } else { RECORD };
        let fields = self.take_fields(&mut access.bounds, element).filter(|fields| !fields.is_empty())?;
        let pruning = match &access.targets {
            Targets::PartitionOf(_) => Some(self.pruning_of_point(&access)),
            Targets::Matching(pruning) | Targets::InOrder { pruning, .. } => {
                let mut pruning = Pruning::clone(pruning);
                self.take_fields(&mut pruning.bounds, element)
                    .is_some_and(|own| fields.starts_with(&own))
                    .then_some(pruning)
            }
            _ => None,
        };
        access.targets = pruning.map_or(Targets::All, |pruning| Targets::Matching(Arc::new(pruning)));
        let key = match keys {
            [key] => key.value.clone(),
            _ => Expr::Row(fields.iter().map(|&place| keys[place].value.clone()).collect()),
        };
        let cost_per_key = Some(access.cost);
        Some(Way { access: Access { point: false, ..access }, key, cost_per_key })
    }

    fn reads_key(&self, expr: &Expr) -> bool {
        any(expr, &|part| matches!(part, Expr::Subplan { number, .. } if *number >= self.slot))
    }

    /// Has the bounds that equal a key read the array instead. Gives those keys in order; `None` if a bound converts one.
    fn take_fields(&self, bounds: &mut [Bound], element: DataType) -> Option<Vec<usize>> {
        let mut fields = Vec::new();
        for bound in bounds {
            match bound {
                Bound::Equal(Expr::Subplan { number, .. }) if *number >= self.slot => {
                    fields.push(*number - self.slot);
                    let data_type = DataType { array: true, ..element };
                    *bound = Bound::In(vec![Expr::Subplan { number: self.slot, data_type }]);
                }
                Bound::Equal(value) if self.reads_key(value) => return None,
                _ => {}
            }
        }
        Some(fields)
    }
}

/// `operand = ANY (slot)`
pub fn is_among(operand: Expr, slot: usize) -> Expr {
    let array = Expr::Subplan { number: slot, data_type: DataType { array: true, ..operand.data_type() } };
    let function = Function::Quantified { comparison: Comparison::Equal, all: false };
    Expr::Call { function, arguments: vec![operand, array], data_type: BOOL }
}
