//! Recognises an UPDATE that shifts the values of a unique key, such as `SET place = place - 1`.
//!
//! Uniqueness is checked row by row, so such a statement succeeds only if each row leaves its value before the next takes it.

use crate::{
    catalog::Table,
    sql::{
        expr::{Expr, function::Function},
        plan::expressions::{any, columns_of},
    },
};

/// How the values of a key column move.
#[derive(Clone, Copy)]
pub(super) enum KeyShift {
    /// By subtraction from the column at this place of the table's scan.
    Down(usize),
    /// By addition, or in both directions.
    Other,
}

/// The first of the assignments that shifts a column of the primary key or of a unique index that is not deferrable.
pub(super) fn key_shift(table: &Table, assignments: &[(usize, Expr)]) -> Option<KeyShift> {
    let is_key = |position: usize| {
        let mut parts = table.indexes.iter().filter(|index| index.is_immediate()).flat_map(|index| &index.columns);
        table.key_positions().any(|key| key == position) || parts.any(|part| usize::from(part.column.0) == position)
    };
    assignments.iter().filter(|(position, _)| is_key(*position)).find_map(|(position, value)| {
        let place = table.readable_columns().position(|(at, _)| at == *position)?;
        let applies = |operator: Function, operands: usize| {
            any(value, &|part| {
                matches!(part, Expr::Call { function, arguments, .. }
                    if *function == operator && arguments.iter().take(operands).any(|it| columns_of(it).contains(&place)))
            })
        };
        match applies(Function::Add, 2) {
            true => Some(KeyShift::Other),
            false => applies(Function::Subtract, 1).then_some(KeyShift::Down(place)),
        }
    })
}
