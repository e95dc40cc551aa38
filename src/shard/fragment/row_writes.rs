//! Turns the scanned rows of an UPDATE or DELETE into writes: in its fragments, and on the coordinator for the rows that those skip.

use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        value::Value,
        write::Write,
    },
    catalog::Table,
    error::{Error, Result},
    rpc::ModifyKind,
    sql::{
        expr::{self, Context, Expr},
        modify::Layout,
    },
};

/// Work of turning a row into writes, in the units of [`fiber::charge`].
const ROW_UNITS: usize = 500;

/// What a statement does to each row.
pub struct RowWrites<'a> {
    pub table: &'a Table,
    pub layout: Layout<'a>,
    pub kind: &'a ModifyKind,
    pub returning: Option<&'a [Expr]>,
    /// Stored position of each column of the rows, before the key.
    pub positions: &'a [usize],
    pub context: &'a Context,
}

impl RowWrites<'_> {
    /// Passes on the writes of each row, and gives what RETURNING makes of the new values (of the old ones of deleted rows).
    pub fn make(&self, batch: &Batch, mut each: impl FnMut(Vec<Write>)) -> Result<Option<Batch>> {
        let (table, layout) = (self.table, &self.layout);
        let assigned: Vec<(usize, Column)> = match self.kind {
            ModifyKind::Delete => Vec::new(),
            ModifyKind::Update { assignments } => {
                let values = assignments.iter().map(|(_, value)| value);
                let columns = expr::project_at_once(values, batch, self.context)?.columns;
                assignments.iter().map(|(position, _)| *position).zip(columns).collect()
            }
        };
        let shown = self.returning.iter().flat_map(|_| table.live_columns());
        let mut changed = Batch::new(shown.map(|(_, column)| column.data_type));
        let Some((keys, columns)) = batch.columns.split_last() else {
            return Err(Error::internal("a change of rows without columns"));
        };
        for row in 0..batch.rows {
            fiber::charge(ROW_UNITS);
            let Value::Bytea(key) = keys.value(row) else {
                return Err(Error::internal("a change of rows without their keys"));
            };
            let mut old = vec![Value::Null; table.columns.len()];
            for (position, column) in self.positions.iter().zip(columns) {
                old[*position] = column.value(row);
            }
            let after = match self.kind {
                ModifyKind::Delete => {
                    each(layout.delete(&key, &old)?);
                    old
                }
                ModifyKind::Update { .. } => {
                    let mut new = old.clone();
                    for (position, column) in &assigned {
                        new[*position] = column.value(row);
                    }
                    let mut writes = layout.update(&key, &old, &new)?;
                    if let Some(lock) = layout.key_change_lock(&key, &old, &new) {
                        writes.insert(0, lock);
                    }
                    each(writes);
                    new
                }
            };
            if self.returning.is_some() {
                changed.push_row(table.live_columns().map(|(position, _)| after[position].clone()));
            }
        }
        let project = |expressions| expr::project_at_once(expressions, &changed, self.context);
        self.returning.map(project).transpose()
    }
}
