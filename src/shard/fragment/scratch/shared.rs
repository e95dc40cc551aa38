//! Temporary files that several executors of one core read: the rows of WITH queries and transition tables that do not fit in memory.
//!
//! The statement's context names the file by a number. Contexts go to other threads and files cannot, so a task of this core holds
//! the file until the last copy of the context is dropped.

use super::{Scratch, ScratchFile};
use crate::{
    base::sqlstate::SqlState,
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
        let file = file.ok_or_else(|| {
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "the spilled rows that the query reads are gone")
        })?;
        file.peek(BlockId { run: 0, index }).await
    }
}

/// A file that its owner either changes or lets executors read.
pub(super) struct SharedFile {
    file: Rc<ScratchFile>,
    /// While executors may read it.
    number: Option<u64>,
}

impl SharedFile {
    pub fn new(file: ScratchFile) -> SharedFile {
        SharedFile { file: Rc::new(file), number: None }
    }

    pub async fn read(&self, id: BlockId) -> Result<Vec<u8>> {
        self.file.peek(id).await
    }

    /// Gives the number by which executors can read it.
    pub fn publish(&mut self) -> u64 {
        *self.number.get_or_insert_with(|| {
            let shared = &self.file.scratch.0.shared_files;
            let number = shared.latest.get() + 1;
            shared.latest.set(number);
            shared.files.borrow_mut().insert(number, Rc::downgrade(&self.file));
            number
        })
    }

    /// Makes that number invalid, so that the file can be changed.
    pub fn withdraw(&mut self) -> Result<&mut ScratchFile> {
        self.forget_number();
        Rc::get_mut(&mut self.file).ok_or_else(|| Error::internal("a temporary file is changed while it is read"))
    }

    /// Publishes it for as long as a copy of the result lives.
    pub fn lease(mut self, blocks: u32) -> SpilledRows {
        let (number, env) = (self.publish(), self.file.scratch.0.env.clone());
        let (lease, mut released) = queue::bounded::<()>(1);
        let holding = async move {
            released.recv_many(&mut Vec::new()).await;
            drop(self);
        };
        env.spawn(TaskClass::Background, holding).detach();
        SpilledRows::new(number, blocks, Arc::new(lease))
    }

    fn forget_number(&mut self) {
        if let Some(number) = self.number.take() {
            self.file.scratch.0.shared_files.files.borrow_mut().remove(&number);
        }
    }
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        self.forget_number();
    }
}

/// Collects the blocks that an operator has encoded for a work table.
pub(super) struct SharedWriter {
    file: ScratchFile,
    blocks: u32,
}

impl SharedWriter {
    pub fn new(scratch: &Scratch, bytes_max: u64) -> SharedWriter {
        SharedWriter { file: scratch.file(bytes_max), blocks: 0 }
    }

    pub async fn push_encoded(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write(BlockId { run: 0, index: self.blocks }, bytes).await?;
        self.blocks += 1;
        Ok(())
    }

    /// Makes the rows readable, if there are any.
    pub fn finish(self) -> Option<SpilledRows> {
        (self.blocks > 0).then(|| SharedFile::new(self.file).lease(self.blocks))
    }
}
