//! A sequence in FROM.

use super::scope::{ScopeColumn, plain};
use crate::{
    base::types::{DataType, TypeKind},
    error::Result,
    sql::{expr::functions::sequences::column_value, plan::logical::Logical},
};

const COLUMNS: [(&str, TypeKind); 3] =
    [("last_value", TypeKind::Int8), ("log_cnt", TypeKind::Int8), ("is_called", TypeKind::Bool)];

/// Its only row, and the columns of that.
pub(super) fn source(oid: u32) -> Result<(Logical, Vec<ScopeColumn>)> {
    let (mut expressions, mut columns) = (Vec::new(), Vec::new());
    for (position, (name, kind)) in COLUMNS.into_iter().enumerate() {
        expressions.push(column_value(oid, position as i32, DataType::of(kind))?);
        columns.push(plain(name, position, DataType::of(kind), Some((oid, position as u16 + 1))));
    }
    let input = Box::new(Logical::Values { rows: vec![Vec::new()], types: Vec::new() });
    Ok((Logical::Project { input, expressions }, columns))
}
