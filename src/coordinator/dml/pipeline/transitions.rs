//! The rows that a statement has changed, for triggers with a REFERENCING clause.

use crate::{
    base::{
        boxed::boxed,
        ids::TableId,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::trigger::{Trigger, TriggerEvent},
    coordinator::execution::{Execution, query::kept::row_store},
    error::Result,
    fragment::scratch::RowStore,
    sql::expr::Context,
};
use std::collections::BTreeMap;

/// The rows before or after their change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Old,
    New,
}

struct TransitionTable {
    rows: RowStore,
    /// What triggers get, until a row is added. A row trigger asks for it once for each row.
    parameter: Option<Value>,
}

impl TransitionTable {
    /// An array of the rows, or a record that names their file (`sql/execute/generate.rs`).
    async fn parameter(&mut self) -> Result<Value> {
        let parameter = match self.parameter.take().or_else(|| self.rows.values_in_memory().map(Value::array)) {
            Some(parameter) => parameter,
            None => {
                let (file, blocks) = boxed(self.rows.share()).await?;
                Value::Record([Value::Int8(file as i64), Value::Oid(blocks)].into())
            }
        };
        Ok(self.parameter.insert(parameter).clone())
    }
}

/// The transition tables of a statement.
#[derive(Default)]
pub struct Transitions {
    tables: BTreeMap<(TableId, TriggerEvent, Side), TransitionTable>,
}

impl Transitions {
    /// Adds a row, given by its live columns.
    pub async fn add(
        &mut self,
        execution: &Execution<'_>,
        key: (TableId, TriggerEvent, Side),
        values: Vec<Value>,
        context: &Context,
    ) -> Result<()> {
        let (row_type, mut values) = (DataType::of(TypeKind::Composite(key.0.0)), values.into_iter());
        let row = context.session.style.types.build_row(row_type, |_| Ok(values.next().unwrap_or(Value::Null)))?;
        let empty = || TransitionTable { rows: row_store(execution.connection), parameter: None };
        let table = self.tables.entry(key).or_insert_with(empty);
        table.parameter = None;
        table.rows.push_value(row).await
    }

    /// The tables of a trigger, by the names that it gives them.
    pub async fn of(&mut self, trigger: &Trigger, table: TableId, event: TriggerEvent) -> Result<Vec<(String, Value)>> {
        let mut tables = Vec::new();
        for (name, side) in [(&trigger.old_table, Side::Old), (&trigger.new_table, Side::New)] {
            let Some(name) = name else { continue };
            let rows = match self.tables.get_mut(&(table, event, side)) {
                Some(table) => table.parameter().await?,
                None => Value::array(Vec::new()),
            };
            tables.push((name.clone(), rows));
        }
        Ok(tables)
    }

    /// Forgets rows that the statement triggers have seen, since a later foreign key action fires them again.
    pub fn forget(&mut self, table: TableId, event: TriggerEvent) {
        self.tables.retain(|key, _| (key.0, key.1) != (table, event));
    }
}
