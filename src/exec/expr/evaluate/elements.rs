//! The constraints of a domain, checked for each element of an array.

use super::{Evaluator, Operand};
use crate::{
    base::{
        batch::{Batch, Column},
        limits::BATCH_ROWS,
        value::Value,
    },
    error::Result,
    sql::expr::{Expr, function::Function},
};
use std::borrow::Cow;

/// The internal function whose arguments are an array and an [`Expr::Let`]. The value of the latter stands for an element.
pub const CHECK_ELEMENTS: &str = "check_elements";

impl<'a> Evaluator<'a, '_> {
    /// The array, once the check has passed for all its elements. `None` if the call is of another function.
    pub(super) fn checked_elements(&self, function: Function, arguments: &[Expr]) -> Option<Result<Operand<'a>>> {
        let [array, Expr::Let { body, .. }] = arguments else { return None };
        function.entry().filter(|entry| entry.signature.name == CHECK_ELEMENTS)?;
        Some(self.check_elements(array, body))
    }

    fn check_elements(&self, array: &Expr, check: &Expr) -> Result<Operand<'a>> {
        let (arrays, element) = (self.operand(array)?, array.data_type().element());
        for row in 0..self.batch.rows {
            let Value::Array(array) = arrays.value(row) else { continue };
            for values in array.values.chunks(BATCH_ROWS) {
                let mut column = Column::with_capacity(element, values.len());
                values.iter().for_each(|value| column.push(value.clone()));
                let batch = Batch { rows: values.len(), columns: Vec::new() };
                let locals = [Operand::Column(Cow::Owned(column))];
                let before = self.meter.made();
                Evaluator { batch: &batch, locals: &locals, ..*self }.operand(check)?;
                self.meter.drop_since(before);
            }
        }
        Ok(arrays)
    }
}
