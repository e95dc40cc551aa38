//! Indexes on `distdb_field(column, 'name')`.
//!
//! For choosing an index, an indexed field counts as one more column of type text behind the table's own. No row has that column,
//! so it never serves an order or a covered scan.

use super::{
    candidates::{Candidate, Kind},
    key_value::{column_of, is_constant},
};
use crate::{
    base::value::Value,
    catalog::{Index, Table},
    sql::expr::{Comparison, Expr, function::Function},
};

/// The number of the column that an index on a field stands for; `None` for other indexes.
pub fn virtual_column(table: &Table, index: &Index) -> Option<usize> {
    index.expression.as_ref().map(|_| table.columns.len() + usize::from(index.id.0))
}

/// The conjuncts of a filter (over `columns`) that say what an indexed field equals.
pub fn field_candidates<'f>(table: &Table, filter: &'f [Expr], columns: &[usize]) -> Vec<Candidate<'f>> {
    let mut found = Vec::new();
    for index in &table.indexes {
        let (Some(field), Some(column)) = (index.field(), virtual_column(table, index)) else { continue };
        for (conjunct, part) in filter.iter().enumerate() {
            let Expr::Compare { operator: Comparison::Equal, left, right } = part else { continue };
            for (call, value) in [(&**left, &**right), (&**right, &**left)] {
                if field_of(call, columns) == Some((usize::from(field.0.0), field.1)) && is_constant(value) {
                    found.push(Candidate { conjunct, column, kind: Kind::Equal(value) });
                }
            }
        }
    }
    found
}

/// The stored position of the column, and the name of the field.
fn field_of<'e>(call: &'e Expr, columns: &[usize]) -> Option<(usize, &'e str)> {
    let Expr::Call { function: Function::JsonField, arguments, .. } = call else { return None };
    let [column, Expr::Literal { value: Value::Text(name), .. }] = arguments.as_slice() else { return None };
    Some((*columns.get(column_of(column)?)?, name))
}
