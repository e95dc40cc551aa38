//! Rows of a table, drawn at random while all of them pass by, and what was counted on the way.
//!
//! Every row gets a random priority; the rows with the lowest priorities stay. So the sample of two parts of a table
//! brought together is the sample of the whole, and a sample that grows too large for its memory is halved and still is one.
//!
//! A sample travels as batches: a row for each row kept (its priority, and each column as key bytes), then a row without
//! a priority that has the counts.

use super::{Sketch, reservoir::Reservoir};
use crate::{
    base::{
        batch::Batch,
        fiber, hash, key,
        limits::BATCH_ROWS,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};

/// Columns before those of the table: the priority and the number of rows seen.
const LEADING_COLUMNS: usize = 2;
/// The work of encoding, hashing or copying a short value, for [`fiber::charge`].
pub(super) const VALUE_UNITS: usize = 40;

/// See the module.
pub struct Sample {
    pub(super) types: Vec<DataType>,
    pub(super) columns: Vec<Seen>,
    pub(super) kept: Reservoir,
    /// Rows that passed by.
    pub(super) rows: u64,
    seed: u64,
    scratch: Vec<u8>,
}

/// What was counted of a column.
#[derive(Default)]
pub(super) struct Seen {
    pub nulls: u64,
    /// Key bytes of all values.
    pub bytes: u64,
    pub sketch: Sketch,
}

impl Sample {
    /// Nothing seen yet of rows with columns of these types.
    pub fn new(types: &[DataType], seed: u64) -> Sample {
        Sample {
            types: types.to_vec(),
            columns: types.iter().map(|_| Seen::default()).collect(),
            kept: Reservoir::new(types.len()),
            rows: 0,
            seed,
            scratch: Vec::new(),
        }
    }

    /// Types of the batches that a sample of columns of these types travels as.
    pub fn batch_types(columns: usize) -> Vec<DataType> {
        let leading = [TypeKind::Int8; LEADING_COLUMNS].into_iter();
        leading.chain(std::iter::repeat_n(TypeKind::Bytea, columns)).map(DataType::of).collect()
    }

    /// About how many bytes it holds.
    pub fn bytes(&self) -> usize {
        self.kept.bytes() + self.columns.len() * Sketch::default().as_bytes().len()
    }

    /// Rows pass by.
    pub fn add(&mut self, batch: &Batch) {
        let mut hashes = vec![self.seed; batch.rows];
        for ((column, data_type), seen) in batch.columns.iter().zip(&self.types).zip(&mut self.columns) {
            for (row, of_row) in hashes.iter_mut().enumerate() {
                if column.is_null(row) {
                    seen.nulls += 1;
                    continue;
                }
                self.scratch.clear();
                key::encode_column_value(column, row, *data_type, false, false, &mut self.scratch);
                fiber::charge(VALUE_UNITS + self.scratch.len());
                let hash = hash::bytes(&self.scratch);
                seen.bytes += self.scratch.len() as u64;
                seen.sketch.add(hash);
                *of_row = of_row.rotate_left(5) ^ hash;
            }
        }
        for (row, of_row) in hashes.into_iter().enumerate() {
            let number = self.rows + row as u64;
            let mut words = [0; 16];
            words[..8].copy_from_slice(&of_row.to_le_bytes());
            words[8..].copy_from_slice(&number.to_le_bytes());
            // The priority travels as a signed number.
            let priority = hash::bytes(&words) >> 1;
            if self.kept.wants(priority) {
                for (column, data_type) in batch.columns.iter().zip(&self.types) {
                    self.scratch.clear();
                    key::encode_column_value(column, row, *data_type, false, false, &mut self.scratch);
                    self.kept.push_value((!column.is_null(row)).then_some(&self.scratch[..]));
                }
                self.kept.end_row(priority);
            }
        }
        self.rows += batch.rows as u64;
    }

    /// What was seen, as batches.
    pub fn into_batches(self) -> SampleBatches {
        SampleBatches { sample: Some(self), rows: 0 }
    }

    /// Adds what another core saw.
    pub fn merge(&mut self, batch: &Batch) -> Result<()> {
        let broken = || Error::internal("a sample of rows is not one");
        for row in 0..batch.rows {
            let mut values = batch.columns.iter().map(|column| column.value(row));
            let (Some(priority), Some(rows)) = (values.next(), values.next()) else { return Err(broken()) };
            match (priority, rows) {
                (Value::Int8(priority), _) => {
                    let priority = priority as u64;
                    if self.kept.wants(priority) {
                        for value in values {
                            self.kept.push_value(if let Value::Bytea(bytes) = &value {
                                Some(&bytes[..])
                            } else {
                                None
                            });
                        }
                        self.kept.end_row(priority);
                    }
                }
                (_, Value::Int8(rows)) => {
                    self.rows += rows as u64;
                    for (value, seen) in values.zip(&mut self.columns) {
                        let Value::Bytea(bytes) = value else { return Err(broken()) };
                        seen.merge(&bytes).ok_or_else(broken)?;
                    }
                }
                _ => return Err(broken()),
            }
        }
        Ok(())
    }
}

/// Makes the batches of a sample one at a time. Each value is an allocation, so all batches together would not fit the CPU's caches.
#[derive(Default)]
pub struct SampleBatches {
    /// Until its counts are in a batch.
    sample: Option<Sample>,
    /// Those in earlier batches.
    rows: usize,
}

impl Iterator for SampleBatches {
    type Item = Batch;

    fn next(&mut self) -> Option<Batch> {
        let sample = self.sample.as_mut()?;
        let mut batch = Batch::new(Sample::batch_types(sample.types.len()));
        for (priority, values) in sample.kept.rows_from(self.rows).take(BATCH_ROWS) {
            fiber::charge(VALUE_UNITS * batch.columns.len());
            let values = values.map(|value| value.map_or(Value::Null, Value::bytea));
            batch.push_row([Value::Int8(priority as i64), Value::Null].into_iter().chain(values));
        }
        self.rows += batch.rows;
        if batch.rows < BATCH_ROWS {
            let counts = sample.columns.iter().map(|seen| {
                let parts = [&seen.nulls.to_le_bytes()[..], &seen.bytes.to_le_bytes()[..], seen.sketch.as_bytes()];
                Value::bytea(parts.concat())
            });
            batch.push_row([Value::Null, Value::Int8(sample.rows as i64)].into_iter().chain(counts));
            self.sample = None;
        }
        Some(batch)
    }
}

impl Seen {
    fn merge(&mut self, bytes: &[u8]) -> Option<()> {
        let (nulls, rest) = bytes.split_first_chunk()?;
        let (length, sketch) = rest.split_first_chunk()?;
        self.nulls += u64::from_le_bytes(*nulls);
        self.bytes += u64::from_le_bytes(*length);
        self.sketch.merge(&Sketch::from_bytes(sketch)?);
        Some(())
    }
}
