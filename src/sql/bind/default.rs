//! The values that columns get when a statement gives none.

use super::{Binder, stored::Row};
use crate::{base::value::Value, catalog::Column, error::Result, sql::expr::Expr};

impl Binder<'_> {
    /// The default of a column in its type; NULL if it has none.
    pub(super) fn default_of(&mut self, column: &Column) -> Result<Expr> {
        match &column.default {
            Some(stored) => self.stored_expression(stored, Row::None, Some(column.data_type)),
            None => Ok(Expr::Literal { value: Value::Null, data_type: column.data_type }),
        }
    }
}
