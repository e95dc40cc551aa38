//! Temporary files that several executors of one core read: the rows of a WITH query that do not fit in memory.
//!
//! The statement's context names the file by a number. Contexts go to other threads and files cannot, so a task of this core holds
//! the file until the last copy of the context is dropped.

use super::{Scratch, ScratchFile};
use crate::{
    base::batch::Batch,
    env::{TaskClass, queue},
    error::{Error, Result},
    sql::{execute::spill::BlockId, expr::context::SpilledRows},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    sync::Arc,
};

/// The shared files of a core, by number.
#[derive(Default)]
pub(super) struct SharedFiles {
    latest: Cell<u64>,
    files: RefCell<BTreeMap<u64, Weak<ScratchFile>>>,
}

impl SharedFiles {
    pub(super) async fn read(&self, file: u64, index: u32) -> Result<Vec<u8>> {
        let file = self.files.borrow().get(&file).and_then(Weak::upgrade);
        let file = file.ok_or_else(|| Error::internal("the spilled rows of a WITH query are not on this core"))?;
        file.peek(BlockId { run: 0, index }).await
    }
}

/// A shared file that is being written.
pub struct SharedWriter {
    file: ScratchFile,
    blocks: u32,
}

impl SharedWriter {
    pub fn new(scratch: &Scratch, bytes_max: u64) -> SharedWriter {
        SharedWriter { file: scratch.file(bytes_max), blocks: 0 }
    }

    pub async fn push(&mut self, batch: &Batch) -> Result<()> {
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        self.push_encoded(&bytes).await
    }

    pub(super) async fn push_encoded(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write(BlockId { run: 0, index: self.blocks }, bytes).await?;
        self.blocks += 1;
        Ok(())
    }

    /// A batch that was pushed, by its number.
    pub async fn read(&self, index: u32) -> Result<Batch> {
        Batch::decode(&self.file.peek(BlockId { run: 0, index }).await?)
    }

    /// Makes the rows readable, if there are any.
    pub fn finish(self) -> Option<SpilledRows> {
        if self.blocks == 0 {
            return None;
        }
        let file = Rc::new(self.file);
        let scratch = file.scratch.clone();
        let shared = &scratch.0.shared_files;
        let number = shared.latest.get() + 1;
        shared.latest.set(number);
        shared.files.borrow_mut().insert(number, Rc::downgrade(&file));
        let (lease, mut released) = queue::bounded::<()>(1);
        let holding = async move {
            released.recv_many(&mut Vec::new()).await;
            file.scratch.0.shared_files.files.borrow_mut().remove(&number);
        };
        scratch.0.env.spawn(TaskClass::Background, holding).detach();
        Some(SpilledRows::new(number, self.blocks, Arc::new(lease)))
    }
}
