//! The block nested loop: a right side that neither fits in memory nor can be partitioned is joined one memoryful at a time, and the
//! left side is read from the temporary file for each.

use super::{
    Step,
    operator::{Environment, Operator},
    spill::{Run, RunWriter},
};
use crate::error::Result;

/// The spilled rows of a join that takes several passes.
pub(super) struct Passes {
    /// The right rows of later passes.
    right: Run,
    left: Run,
    /// Copies the left input during the first pass, unless it was spilled before.
    writer: Option<RunWriter>,
    /// The next block of `left`.
    block: u32,
}

impl Passes {
    /// `left` is `None` if those rows still have to come from the input.
    pub fn new(right: Run, left: Option<Run>) -> Passes {
        Passes { right, writer: left.is_none().then(RunWriter::default), left: left.unwrap_or_default(), block: 0 }
    }

    /// Whether all right rows have been read.
    pub fn is_last(&self) -> bool {
        self.right.is_read()
    }

    pub fn next_right(&mut self, environment: &mut Environment) -> Result<Step> {
        environment.spill.read(&mut self.right).map(Step::from)
    }

    /// The next left rows of this pass. After its end they begin anew. Spilled bytes are added to `disk_bytes`.
    pub fn next_left(
        &mut self,
        input: &mut Operator,
        disk_bytes: &mut u64,
        environment: &mut Environment,
    ) -> Result<Step> {
        if let Some(writer) = &mut self.writer {
            let step = input.next(environment)?;
            if let Step::Batch(batch) = &step {
                writer.push(batch, &mut environment.spill, &mut environment.memory);
            }
            if let Some(writer) = self.writer.take_if(|_| matches!(step, Step::Done)) {
                self.left = writer.finish(&mut environment.spill, &mut environment.memory);
                *disk_bytes += self.left.bytes;
            }
            return Ok(step);
        }
        if self.is_last() {
            return environment.spill.read(&mut self.left).map(Step::from);
        }
        let step = Step::from(environment.spill.peek(&self.left, self.block)?);
        match step {
            Step::Batch(_) => self.block += 1,
            Step::Done => self.block = 0,
            Step::Need(_) | Step::Spill => {}
        }
        Ok(step)
    }
}
