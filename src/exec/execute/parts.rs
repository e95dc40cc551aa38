//! Rows that are put aside in parts, by the hash of their key: rows of equal keys are in the same part.
//!
//! A part that does not fit either is split again. Each level draws its part from the hash anew, so that the rows of one
//! part spread over all parts of the next level, unless they all have the same key.

use super::{
    Step,
    aggregate::groups::key_hashes,
    memory::Memory,
    operator::Environment,
    spill::{Run, RunWriter, Spill},
};
use crate::{
    base::{
        batch::{Batch, Column},
        limits::{SPILL_LEVELS_MAX, SPILL_PARTS},
        types::DataType,
    },
    error::Result,
};

/// Rows being split.
pub(crate) struct Parts {
    level: u32,
    /// Rows with a NULL in their key belong nowhere: they go to all parts in turn.
    spreads_nulls: bool,
    next_null: usize,
    /// Rows of other parts are dropped.
    wanted: Vec<bool>,
    writers: Vec<RunWriter>,
    /// Rows of the batch at hand, by part.
    rows: Vec<Vec<u32>>,
}

/// Rows that were put aside together.
pub(crate) struct Part {
    pub run: Run,
    /// How often they were split; what was never put aside is of level 0.
    pub level: u32,
}

impl Part {
    /// The next of its rows, as an input gives them.
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        environment.spill.read(&mut self.run).map(Step::from)
    }
}

impl Parts {
    /// Splits rows of a level; `None` if that has been done often enough.
    pub fn of(level: u32) -> Option<Parts> {
        let writers = || (0..SPILL_PARTS).map(|_| RunWriter::default()).collect();
        (level < SPILL_LEVELS_MAX).then(|| Parts {
            level: level + 1,
            spreads_nulls: false,
            next_null: 0,
            wanted: vec![true; SPILL_PARTS],
            writers: writers(),
            rows: vec![Vec::new(); SPILL_PARTS],
        })
    }

    /// Rows with a NULL in their key need not be together.
    pub fn spreading_nulls(self) -> Parts {
        Parts { spreads_nulls: true, ..self }
    }

    /// Drops rows of all parts but these.
    pub fn only(self, wanted: Vec<bool>) -> Parts {
        Parts { wanted, ..self }
    }

    pub fn level(&self) -> u32 {
        self.level
    }

    /// Adds some rows of a batch with these keys. `types` are those that keys are compared as.
    pub fn push(
        &mut self,
        (batch, rows): (&Batch, impl Iterator<Item = u32>),
        (keys, types): (&[&Column], &[DataType]),
        spill: &mut Spill,
        memory: &mut Memory,
    ) {
        self.rows.iter_mut().for_each(Vec::clear);
        let hashes = key_hashes(keys, types, batch.rows, self.level);
        for row in rows {
            let part = if self.spreads_nulls && keys.iter().any(|key| key.is_null(row as usize)) {
                self.next_null += 1;
                self.next_null
            } else {
                hashes[row as usize] as usize
            };
            self.rows[part % SPILL_PARTS].push(row);
        }
        for (part, rows) in self.rows.iter().enumerate().filter(|(part, rows)| self.wanted[*part] && !rows.is_empty()) {
            self.writers[part].push(&batch.take(rows), spill, memory);
        }
    }

    /// Memory of rows that are not on their way yet.
    pub fn bytes(&self) -> usize {
        self.writers.iter().map(RunWriter::bytes).sum()
    }

    /// All parts, also those without rows.
    pub fn finish(self, spill: &mut Spill, memory: &mut Memory) -> Vec<Part> {
        let level = self.level;
        let finish = |writer: RunWriter| Part { run: writer.finish(spill, memory), level };
        self.writers.into_iter().map(finish).collect()
    }
}
