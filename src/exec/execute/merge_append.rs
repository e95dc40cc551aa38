//! All rows of several sorted inputs, in that order. An input is read only when its next row is needed.

use super::{
    Step,
    merge::Merge,
    operator::{Environment, Operator},
};
use crate::{error::Result, sql::plan::SortKey};

pub struct MergeAppend {
    inputs: Vec<Operator>,
    keys: Vec<SortKey>,
    /// `None` before the first step.
    merge: Option<Merge>,
    held: usize,
}

impl MergeAppend {
    pub fn new(inputs: Vec<Operator>, keys: &[SortKey]) -> MergeAppend {
        MergeAppend { inputs, keys: keys.to_vec(), merge: None, held: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let begin = || Merge::new(self.keys.clone(), self.inputs.len(), environment.context.clone());
        let merge = self.merge.get_or_insert_with(begin);
        loop {
            let step = merge.next_within(environment.memory.batch_bytes())?;
            // At most one batch of each input.
            environment.memory.note(&mut self.held, merge.bytes());
            let Step::Need(number) = step else { return Ok(step) };
            match self.inputs[number].next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => merge.feed(number, Some(batch))?,
                Step::Done => merge.feed(number, None)?,
                other => return Ok(other),
            }
        }
    }
}
