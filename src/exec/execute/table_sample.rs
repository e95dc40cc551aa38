//! TABLESAMPLE. Each row is kept or dropped on its own, whichever method is named.

use super::{
    Step,
    aggregate::groups::key_hashes,
    operator::{Environment, Operator},
};
use crate::{
    base::{batch::Column, hash, sqlstate::SqlState, types::DataType, value::Value},
    error::{Error, Result},
    sql::{
        expr::{Context, Expr, constant, project},
        plan::coordinated::TableSample,
    },
};

pub(crate) struct Sampling {
    input: Box<Operator>,
    sample: TableSample,
    /// The part of the rows to keep, and the seed; `None` before they are evaluated.
    settings: Option<(f64, u64)>,
    rows_seen: u64,
}

impl Sampling {
    pub fn new(input: Box<Operator>, sample: TableSample) -> Sampling {
        Sampling { input, sample, settings: None, rows_seen: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let (part, seed) = match self.settings {
            Some(settings) => settings,
            None => *self.settings.insert(settings(&self.sample, &environment.context)?),
        };
        let batch = match self.input.next(environment)? {
            Step::Batch(batch) if batch.rows > 0 => batch,
            other => return Ok(other),
        };
        let identity = project(&self.sample.identity, &batch, &environment.context)?;
        let columns: Vec<&Column> = identity.columns.iter().collect();
        let types: Vec<DataType> = self.sample.identity.iter().map(Expr::data_type).collect();
        let hashes = key_hashes(&columns, &types, batch.rows, 0);
        let is_kept = |row: usize| {
            let name = match columns.is_empty() {
                true => self.rows_seen + row as u64,
                false => hashes[row],
            };
            let drawn = hash::bytes([seed.to_le_bytes(), name.to_le_bytes()].as_flattened());
            f64::from((drawn >> 32) as u32) < part * (f64::from(u32::MAX) + 1.0)
        };
        let mask: Vec<bool> = (0..batch.rows).map(is_kept).collect();
        self.rows_seen += batch.rows as u64;
        Ok(Step::Batch(batch.filter(&mask)))
    }
}

fn settings(sample: &TableSample, context: &Context) -> Result<(f64, u64)> {
    let invalid = |message| Error::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message);
    let Value::Float8(percent) = constant(&sample.percent, context)? else {
        return Err(invalid("TABLESAMPLE parameter cannot be null"));
    };
    let seed = match sample.seed.as_ref().map(|seed| constant(seed, context)).transpose()? {
        None => context.draw_seed(),
        Some(Value::Float8(seed)) => seed.to_bits(),
        Some(_) => {
            let message = "TABLESAMPLE REPEATABLE parameter cannot be null";
            return Err(Error::new(SqlState::INVALID_TABLESAMPLE_REPEAT, message));
        }
    };
    if !(0.0..=100.0).contains(&percent) {
        return Err(invalid("sample percentage must be between 0 and 100"));
    }
    Ok((percent / 100.0, seed))
}
