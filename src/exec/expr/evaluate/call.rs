//! Calls of functions and operators: typed loops where there are some, else row by row.

use super::{
    Evaluator, KERNEL_UNITS, NODE_UNITS, in_list, kernel,
    meter::{Meter, outside_bytes, reading_units},
    operand::{Operand, TextSide, either_null, gather},
    rows,
};
use crate::{
    base::{
        batch::{Column, ColumnData, Strings},
        fiber,
        types::{DataType, Order, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Comparison, Context, Expr,
        function::{Function, Volatility, is_strict},
        functions::{self, Call, Scratch},
    },
};
use std::borrow::Cow;

impl<'a> Evaluator<'a, '_> {
    pub(super) fn call(&self, function: Function, arguments: &[Expr], data_type: DataType) -> Result<Operand<'a>> {
        if let Some(checked) = self.checked_elements(function, arguments) {
            return checked;
        }
        if is_strict(function) && arguments.iter().any(|argument| self.is_null_constant(argument)) {
            return Ok(Operand::Constant(Value::Null));
        }
        let operands = arguments.iter().map(|argument| self.operand(argument)).collect::<Result<Vec<_>>>()?;
        let types: Vec<DataType> = arguments.iter().map(Expr::data_type).collect();
        self.apply(function, &operands, &types, data_type)
    }

    /// One operator after the other, without recursion along the chain.
    pub(super) fn chain(&self, operands: &[Expr], links: &[(Function, DataType)]) -> Result<Operand<'a>> {
        let Some((first, rest)) = operands.split_first() else {
            return Err(Error::internal("a chain without operands"));
        };
        let before = self.meter.made();
        let (mut left, mut left_type) = (self.operand(first)?, first.data_type());
        for (operand, &(function, data_type)) in rest.iter().zip(links) {
            // What the links before have made is gone, but for `left`.
            self.meter.keep(before, &left)?;
            let sides = [left, self.operand(operand)?];
            left = self.apply(function, &sides, &[left_type, operand.data_type()], data_type)?;
            left_type = data_type;
        }
        Ok(left)
    }

    fn apply(
        &self,
        function: Function,
        operands: &[Operand<'a>],
        types: &[DataType],
        data_type: DataType,
    ) -> Result<Operand<'a>> {
        let strict = is_strict(function);
        if strict && operands.iter().any(Operand::is_always_null) {
            return Ok(Operand::Constant(Value::Null));
        }
        if let (Function::QuantifiedRows { comparison, all }, [left, right]) = (function, operands) {
            return Ok(rows::quantified(comparison, all, left, right, self.batch.rows, Order::uncollated(types[0])));
        }
        let rows = self.batch.rows;
        // A call with effects must not happen for no row.
        if rows == 0 && function.runs_on_coordinator() {
            return Ok(Operand::Column(Cow::Owned(Column::new(data_type))));
        }
        let (constant, changed) = (operands.iter().all(Operand::is_constant), self.context.with_changed_session());
        let context = changed.as_deref().unwrap_or(self.context);
        if !constant && let Some(done) = self.typed(function, operands, types, data_type, context) {
            fiber::charge(KERNEL_UNITS * rows + operands.iter().map(Operand::text_bytes).sum::<usize>());
            return done;
        }
        let scratch = Scratch::default();
        let call = Call { function, types, result: data_type, context, scratch: &scratch };
        let mut values = vec![Value::Null; operands.len()];
        if constant && !changes_by_row(function) {
            gather(operands, 0, &mut values);
            fiber::charge(values.iter().map(reading_units).sum());
            return Ok(Operand::Constant(functions::call(&call, &values)?));
        }
        let mut column = Column::with_capacity(data_type, rows);
        let mut bytes = 0;
        for row in 0..rows {
            gather(operands, row, &mut values);
            scratch.repeats.set(if constant { rows - row - 1 } else { 0 });
            fiber::charge(NODE_UNITS + values.iter().map(reading_units).sum::<usize>());
            if strict && values.iter().any(Value::is_null) {
                column.push_null();
            } else {
                let value = functions::call(&call, &values)?;
                let made = outside_bytes(&value);
                fiber::charge(made);
                bytes += made;
                self.meter.check(bytes)?;
                column.push(value);
            }
        }
        Ok(Operand::Column(Cow::Owned(column)))
    }

    /// The result of a call, if a loop over whole columns computes it.
    fn typed(
        &self,
        function: Function,
        operands: &[Operand<'_>],
        types: &[DataType],
        data_type: DataType,
        context: &Context,
    ) -> Option<Result<Operand<'a>>> {
        let rows = self.batch.rows;
        let truth = match (function, operands) {
            (Function::Quantified { comparison, all }, [operand, Operand::Constant(Value::Array(array))])
                if comparison == (if all { Comparison::NotEqual } else { Comparison::Equal }) =>
            {
                in_list::member_of(operand, &array.values, rows, all, Order::uncollated(types[0]))
            }
            (Function::AmongRows { negated }, [operand, Operand::Constant(Value::Array(array))]) => {
                in_list::row_among(operand, array, rows, negated, Order::uncollated(types[0]))
            }
            (Function::Concatenate, [left, right]) if data_type.kind == TypeKind::Text => {
                return concatenate(left, right, rows, self.meter);
            }
            _ if is_strict(function) => {
                let column = kernel::run(function, operands, types, data_type, rows, context.zone())?;
                return Some(Ok(Operand::Column(Cow::Owned(column))));
            }
            _ => return None,
        };
        Some(Ok(Operand::owned(ColumnData::Bool(truth.values), truth.nulls)))
    }
}

/// Functions that must be called for each row even if their arguments are the same.
pub(super) fn changes_by_row(function: Function) -> bool {
    function.entry().is_some_and(|entry| entry.signature.volatility == Volatility::Volatile && !entry.once_per_batch)
}

fn concatenate<'a>(left: &Operand<'_>, right: &Operand<'_>, rows: usize, meter: &Meter) -> Option<Result<Operand<'a>>> {
    let (left_text, right_text) = (left.text()?, right.text()?);
    let total = |side: &TextSide| match side {
        TextSide::Same(bytes) => bytes.len().saturating_mul(rows),
        TextSide::Rows(strings) => strings.bytes.len(),
    };
    let bytes = total(&left_text).saturating_add(total(&right_text));
    if let Err(error) = meter.check(bytes) {
        return Some(Err(error));
    }
    let mut strings = Strings::with_capacity(rows, bytes);
    for row in 0..rows {
        strings.bytes.extend_from_slice(left_text.bytes(row));
        strings.bytes.extend_from_slice(right_text.bytes(row));
        strings.ends.push(strings.bytes.len() as u32);
    }
    Some(Ok(Operand::owned(ColumnData::Text(strings), either_null(left.nulls(), right.nulls()))))
}
