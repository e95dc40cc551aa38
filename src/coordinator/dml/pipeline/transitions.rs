//! The rows that a statement has changed, for triggers with a REFERENCING clause.

use crate::{
    base::{
        ids::TableId,
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    catalog::trigger::{Trigger, TriggerEvent},
    error::Result,
    sql::{
        execute::memory::{Budget, Held},
        expr::Context,
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// The rows before or after their change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Old,
    New,
}

/// The transition tables of a statement. They count as its memory until it ends.
pub struct Transitions {
    tables: BTreeMap<(TableId, TriggerEvent, Side), Arc<Array>>,
    held: Held,
}

impl Transitions {
    pub fn new(budget: &Budget) -> Transitions {
        Transitions { tables: BTreeMap::new(), held: budget.hold(0) }
    }

    /// Adds a row, given by its live columns. 53200 when the core has no memory for it.
    pub fn add(&mut self, key: (TableId, TriggerEvent, Side), values: Vec<Value>, context: &Context) -> Result<()> {
        let (row_type, mut values) = (DataType::of(TypeKind::Composite(key.0.0)), values.into_iter());
        let row = context.session.style.types.build_row(row_type, |_| Ok(values.next().unwrap_or(Value::Null)))?;
        self.held.grow(2 * size_of::<Value>() + row.heap_bytes())?;
        let empty = || Arc::new(Array { dimensions: Vec::new(), values: Vec::new() });
        let rows = Arc::make_mut(self.tables.entry(key).or_insert_with(empty));
        rows.values.push(row);
        rows.dimensions = vec![(rows.values.len() as u32, 1)];
        Ok(())
    }

    /// The tables of a trigger, by the names that it gives them.
    pub fn of(&self, trigger: &Trigger, table: TableId, event: TriggerEvent) -> Vec<(String, Value)> {
        let rows = |side| {
            self.tables
                .get(&(table, event, side))
                .map_or_else(|| Value::array(Vec::new()), |rows| Value::Array(rows.clone()))
        };
        let sides = [(&trigger.old_table, Side::Old), (&trigger.new_table, Side::New)];
        sides.into_iter().filter_map(|(name, side)| Some((name.clone()?, rows(side)))).collect()
    }

    /// Forgets rows that the statement triggers have seen, since a later foreign key action fires them again.
    pub fn forget(&mut self, table: TableId, event: TriggerEvent) {
        self.tables.retain(|key, _| (key.0, key.1) != (table, event));
    }
}
