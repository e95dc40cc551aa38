//! Computes rows of VALUES. Their draws from a sequence are made together, so that one call serves many rows.
//!
//! A draw is put off until something could tell: an expression that asks the session, an error, or the end of the batch. So the rows
//! get the same values as one by one, and no value is drawn for a row that is not reached.

use super::{simple_values::simple_value, values::VALUE_UNITS};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        fiber,
        limits::{BATCH_ROWS, COMPUTED_BYTES_MAX},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Context, Expr, constant, evaluate, function::Function, functions::sequences::draws_value},
        plan::expressions::any,
    },
};

/// The most sequences whose draws are put off at once.
const SEQUENCES_MAX: usize = 16;
/// Of long rows only the first are computed, so there need not be room for all.
const RESERVED_CELLS_MAX: usize = 4096;

/// An expression that is the next value of a sequence, as an integer.
#[derive(Clone, Copy, PartialEq)]
struct Draw {
    oid: u32,
    function: Function,
    cast: Option<DataType>,
}

impl Draw {
    #[inline]
    fn of(expr: &Expr) -> Option<Draw> {
        let (call, cast) = match expr {
            Expr::Cast { operand, to, .. } => (&**operand, Some(*to)),
            other => (other, None),
        };
        let Expr::Call { function, arguments, .. } = call else { return None };
        let [Expr::Literal { value: Value::Oid(oid), .. }] = arguments.as_slice() else { return None };
        let is_integer =
            |to: DataType| [TypeKind::Int2, TypeKind::Int4, TypeKind::Int8].map(DataType::of).contains(&to);
        (draws_value(*function) && cast.is_none_or(is_integer)).then_some(Draw { oid: *oid, function: *function, cast })
    }
}

fn may_see_draws(expr: &Expr) -> bool {
    let asks_session = |part: &Expr| match part {
        Expr::Call { function, .. } => function.runs_on_coordinator() || function.sleeps(),
        Expr::Chain { links, .. } => links.iter().any(|(function, _)| function.runs_on_coordinator()),
        Expr::Subplan { .. } | Expr::Correlated { .. } => true,
        _ => false,
    };
    any(expr, &asks_session)
}

/// The values of some rows, one after the other.
struct Cells<'a> {
    values: Vec<Value>,
    /// For each sequence, the places in `values` that wait for it.
    waiting: Vec<(Draw, &'a Expr, Vec<usize>)>,
    /// A single row gains nothing by putting its draws off.
    shares_draws: bool,
}

impl<'a> Cells<'a> {
    /// Adds the value of an expression, and returns its size.
    fn push(&mut self, expr: &'a Expr, context: &Context) -> Result<usize> {
        let value = if let Some(value) = simple_value(expr, context) {
            value
        } else if let Some(draw) = Draw::of(expr).filter(|_| self.shares_draws) {
            self.put_off(draw, expr, context)?;
            Value::Int8(0)
        } else {
            if !self.waiting.is_empty() && may_see_draws(expr) {
                self.draw(context)?;
            }
            constant(expr, context).or_else(|error| self.draw(context).and(Err(error)))?
        };
        let bytes = value_bytes(&value);
        self.values.push(value);
        Ok(bytes)
    }

    fn put_off(&mut self, draw: Draw, expr: &'a Expr, context: &Context) -> Result<()> {
        let place = self.values.len();
        if let Some((_, _, places)) = self.waiting.iter_mut().find(|(other, ..)| *other == draw) {
            places.push(place);
            return Ok(());
        }
        if self.waiting.len() == SEQUENCES_MAX || self.waiting.iter().any(|(other, ..)| other.oid == draw.oid) {
            self.draw(context)?;
        }
        self.waiting.push((draw, expr, vec![place]));
        Ok(())
    }

    /// Makes the draws that were put off.
    fn draw(&mut self, context: &Context) -> Result<()> {
        // The sequence that the rows name last must be that of `lastval`.
        self.waiting.sort_unstable_by_key(|(_, _, places)| places.last().copied());
        for (_, expr, places) in self.waiting.drain(..) {
            for places in places.chunks(BATCH_ROWS) {
                let column = evaluate(expr, &Batch { rows: places.len(), columns: Vec::new() }, context)?;
                for (row, place) in places.iter().enumerate() {
                    self.values[*place] = column.value(row);
                }
            }
        }
        Ok(())
    }
}

/// Computes rows of constant expressions: all of them, or the first ones if they are long. Returns their number, and their values one
/// after the other.
pub fn value_rows(rows: &[Vec<Expr>], context: &Context) -> Result<(usize, Vec<Value>)> {
    let cells_max = rows.len() * rows.first().map_or(0, Vec::len);
    let values = Vec::with_capacity(cells_max.min(RESERVED_CELLS_MAX));
    let (mut cells, mut count, mut bytes) = (Cells { values, waiting: Vec::new(), shares_draws: rows.len() > 1 }, 0, 0);
    while count < rows.len() && bytes <= COMPUTED_BYTES_MAX {
        for expr in &rows[count] {
            bytes += cells.push(expr, context)?;
        }
        fiber::charge(VALUE_UNITS * rows[count].len());
        count += 1;
    }
    cells.draw(context)?;
    Ok((count, cells.values))
}
