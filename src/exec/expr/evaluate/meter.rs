//! How much memory the values take that an evaluation makes.
//!
//! A batch has a thousand rows, and a call as short as `repeat('x', 1000000)` makes a megabyte of each. So an evaluation
//! over several rows ends early (53200) when it makes much; who wanted it tries again with fewer rows. A single row gets
//! what a row may need, and no more.

use super::Operand;
use crate::{
    base::{
        batch::value_bytes,
        fiber,
        limits::{COMPUTED_BYTES_MAX, COMPUTED_ROW_BYTES_MAX},
        sqlstate::SqlState,
        value::Value,
    },
    error::{Error, Result},
};
use std::cell::Cell;

/// Bytes made and still there.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Made {
    /// In columns: fewer rows make less.
    by_row: usize,
    /// In values that stand for all rows.
    once: usize,
}

/// Counts what an evaluation makes.
#[derive(Debug)]
pub(crate) struct Meter {
    made: Cell<Made>,
    by_row_max: usize,
}

impl Meter {
    /// For an evaluation over so many rows.
    pub fn new(rows: usize) -> Meter {
        let by_row_max = if rows > 1 { COMPUTED_BYTES_MAX } else { COMPUTED_ROW_BYTES_MAX };
        Meter { made: Cell::default(), by_row_max }
    }

    pub fn made(&self) -> Made {
        self.made.get()
    }

    /// What was made since `before` is gone.
    pub fn drop_since(&self, before: Made) {
        self.made.set(before);
    }

    /// What was made since `before` is gone, but for an operand.
    pub fn keep(&self, before: Made, operand: &Operand<'_>) -> Result<()> {
        self.drop_since(before);
        match operand {
            Operand::Constant(value) => {
                let bytes = outside_bytes(value);
                fiber::charge(bytes);
                let once = before.once.saturating_add(bytes);
                self.made.set(Made { once, ..before });
                if once > COMPUTED_ROW_BYTES_MAX { Err(too_much()) } else { Ok(()) }
            }
            Operand::Column(std::borrow::Cow::Borrowed(_)) => Ok(()),
            Operand::Column(std::borrow::Cow::Owned(column)) => self.add(column.bytes()),
        }
    }

    /// So much more is there, in columns.
    pub fn add(&self, bytes: usize) -> Result<()> {
        self.check(bytes)?;
        fiber::charge(bytes / 8);
        let made = self.made.get();
        self.made.set(Made { by_row: made.by_row + bytes, ..made });
        Ok(())
    }

    /// Whether a column may have so many bytes.
    pub fn check(&self, bytes: usize) -> Result<()> {
        if self.made.get().by_row.saturating_add(bytes) > self.by_row_max { Err(too_much()) } else { Ok(()) }
    }
}

/// What a value holds besides itself.
pub(super) fn outside_bytes(value: &Value) -> usize {
    value_bytes(value) - size_of::<Value>()
}

/// The work of reading a value once, in the units of [`fiber::charge`]. It does not look into arrays and rows.
pub(super) fn reading_units(value: &Value) -> usize {
    super::VALUE_UNITS
        + match value {
            Value::Text(text) => text.len(),
            Value::Bytea(bytes) => bytes.len(),
            Value::Array(array) => array.values.len() * size_of::<Value>(),
            Value::Record(fields) => fields.len() * size_of::<Value>(),
            _ => 0,
        }
}

/// Whether an evaluation over several rows may succeed over fewer.
pub fn is_too_much(error: &Error) -> bool {
    error.state() == SqlState::OUT_OF_MEMORY
}

pub(super) fn too_much() -> Error {
    Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(format!("The expressions of one row make more than {COMPUTED_ROW_BYTES_MAX} bytes."))
        .with_hint("Make shorter values, or fewer in one statement.")
}
