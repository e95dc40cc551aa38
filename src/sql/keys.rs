//! The columns of PRIMARY KEY and UNIQUE constraints, for the binder and for the statements that add them.

use super::{bind::ddl::operator_class::check_indexable, syntax::table_change::KeyDefinition};
use crate::{
    base::{fiber, sqlstate::SqlState, types::DataType},
    error::{Error, Result},
};

/// The positions of a key's columns and of its INCLUDE columns. `find` gives the position and type of a column.
pub fn positions(
    key: &KeyDefinition,
    find: impl Fn(&str) -> Option<(usize, DataType)>,
) -> Result<(Vec<usize>, Vec<usize>)> {
    let resolve = |name: &String| {
        fiber::charge(1_000);
        let missing =
            || Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" named in key does not exist"));
        find(name).ok_or_else(missing)
    };
    let mut positions = Vec::with_capacity(key.columns.len());
    for name in &key.columns {
        let (position, data_type) = resolve(name)?;
        if positions.contains(&position) {
            let kind = if key.is_primary { "primary key" } else { "unique" };
            let message = format!("column \"{name}\" appears twice in {kind} constraint");
            return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
        }
        check_indexable(data_type)?;
        positions.push(position);
    }
    let include = key.include.iter().map(|name| Ok(resolve(name)?.0)).collect::<Result<_>>()?;
    Ok((positions, include))
}

/// 42P16 for a table that has a primary key already.
pub fn second_primary_key(table: &str) -> Error {
    let message = format!("multiple primary keys for table \"{table}\" are not allowed");
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
}
