//! `WHERE CURRENT OF`: the primary key of the row on which a cursor stands.

use crate::base::ids::{ColumnId, TableId};

/// Asks for one column of a cursor's current row.
#[derive(Debug)]
pub struct CursorColumn {
    pub cursor: String,
    pub table: TableId,
    pub column: ColumnId,
}
