//! `WHERE CURRENT OF`: the primary key of the row on which a cursor stands.

use super::Call;
use crate::{
    base::{
        ids::{ColumnId, TableId},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Expr,
        host::{self, HostCall},
        registry::{Entry, find_internal, internal},
    },
};

const CURSOR_COLUMN: &str = "cursor_column";

pub(crate) const ENTRIES: &[Entry] = &[internal(CURSOR_COLUMN, cursor_column).volatile().on_coordinator()];

/// Asks for one column of a cursor's current row.
#[derive(Debug)]
pub struct CursorColumn {
    pub cursor: String,
    pub table: TableId,
    pub column: ColumnId,
}

impl CursorColumn {
    /// The call that gives the value, which has this type.
    pub fn call(&self, data_type: DataType) -> Result<Expr> {
        let literal = |value, kind| Expr::Literal { value, data_type: DataType::of(kind) };
        let arguments = vec![
            literal(Value::text(&*self.cursor), TypeKind::Text),
            literal(Value::Oid(self.table.0), TypeKind::Oid),
            literal(Value::Int4(self.column.0.into()), TypeKind::Int4),
        ];
        Ok(Expr::Call { function: find_internal(CURSOR_COLUMN)?, arguments, data_type })
    }
}

fn cursor_column(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    if let [Value::Text(cursor), Value::Oid(table), Value::Int4(column)] = arguments
        && let Ok(column) = u16::try_from(*column)
    {
        let wanted = CursorColumn { cursor: cursor.to_string(), table: TableId(*table), column: ColumnId(column) };
        return host::call(HostCall::Cursor(wanted));
    }
    Err(Error::internal("CURRENT OF has values of other types"))
}
