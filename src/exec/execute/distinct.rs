//! Rows that were not seen before; all columns form the key. Puts rows out as they come.
//!
//! When there is no memory for more keys, rows that are not known are put aside in parts by the hash of their key, and each
//! part is read like the input afterwards.

use super::{
    Step,
    aggregate::groups::{Groups, MISSING},
    operator::{Environment, Operator},
    parts::{Part, Parts},
    spill::Usage,
};
use crate::{
    base::{
        batch::{Batch, Column},
        types::DataType,
    },
    error::Result,
};

pub(crate) struct Distinct {
    input: Box<Operator>,
    types: Vec<DataType>,
    seen: Groups,
    numbers: Vec<u32>,
    held: usize,
    /// Rows that there was no room for.
    parts: Option<Parts>,
    /// Parts still to be read.
    waiting: Vec<Part>,
    /// The part that is read instead of the input.
    reading: Option<Part>,
    usage: Usage,
}

impl Distinct {
    pub fn new(input: Box<Operator>, types: &[DataType]) -> Distinct {
        Distinct {
            input,
            types: types.to_vec(),
            seen: Groups::set(types.to_vec()),
            numbers: Vec::new(),
            held: 0,
            parts: None,
            waiting: Vec::new(),
            reading: None,
            usage: Usage { parts: 1, ..Usage::default() },
        }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if environment.spill.has_work() {
                return Ok(Step::Spill);
            }
            let batch = match self.next_rows(environment)? {
                // Work without rows, perhaps without columns too.
                Step::Batch(batch) if batch.rows == 0 => return Ok(Step::Batch(batch)),
                Step::Batch(batch) => batch,
                Step::Done if self.begin_anew(environment)? => continue,
                other => return Ok(other),
            };
            if batch.columns.is_empty() {
                // Rows without columns are all equal: the first one stands for them.
                let first = usize::from(batch.rows > 0 && self.numbers.is_empty());
                self.numbers.resize(self.numbers.len().max(first), 0);
                return Ok(Step::Batch(batch.slice(0, first)));
            }
            if self.parts.is_none() {
                return self.pass_new(batch, environment).map(Step::Batch);
            }
            self.put_aside(&batch, environment)?;
            if environment.is_spent() && !environment.spill.has_work() {
                return Ok(Step::Batch(Batch::default()));
            }
        }
    }

    /// Rows of the input, or of the part that is at hand.
    fn next_rows(&mut self, environment: &mut Environment) -> Result<Step> {
        match &mut self.reading {
            None => self.input.next(environment),
            Some(part) => part.next(environment),
        }
    }

    fn pass_new(&mut self, batch: Batch, environment: &mut Environment) -> Result<Batch> {
        self.seen.assign(&batch.columns, batch.rows, &mut self.numbers);
        let held = self.seen.bytes();
        self.usage.note_memory(held);
        if environment.memory.is_tight(held) {
            self.parts = Parts::of(self.reading.as_ref().map_or(0, |part| part.level));
        }
        match self.parts {
            None => environment.memory.change(&mut self.held, held)?,
            Some(_) => environment.memory.note(&mut self.held, held),
        }
        let fresh = self.seen.fresh();
        Ok(if fresh.len() == batch.rows { batch } else { batch.take(fresh) })
    }

    /// Puts rows aside, but for those that are known.
    fn put_aside(&mut self, batch: &Batch, environment: &mut Environment) -> Result<()> {
        let Some(parts) = &mut self.parts else { return Ok(()) };
        self.seen.find(&batch.columns, batch.rows, &mut self.numbers);
        let numbers = &self.numbers;
        let unknown = (0..batch.rows as u32).filter(|&row| numbers[row as usize] == MISSING);
        let keys: Vec<&Column> = batch.columns.iter().collect();
        parts.push((batch, unknown), (&keys, &self.types), &mut environment.spill, &mut environment.memory);
        let held = self.seen.bytes() + parts.bytes();
        self.usage.note_memory(held);
        environment.memory.change(&mut self.held, held)
    }

    /// Takes up the next part; false if there is none.
    fn begin_anew(&mut self, environment: &mut Environment) -> Result<bool> {
        if let Some(parts) = self.parts.take() {
            let parts = parts.finish(&mut environment.spill, &mut environment.memory).into_iter();
            for part in parts.filter(|part| part.run.rows > 0) {
                self.usage.disk_bytes += part.run.bytes;
                self.waiting.push(part);
            }
        }
        self.seen = Groups::set(self.types.clone());
        environment.memory.change(&mut self.held, 0)?;
        self.reading = self.waiting.pop();
        self.usage.parts += u32::from(self.reading.is_some());
        Ok(self.reading.is_some())
    }
}
