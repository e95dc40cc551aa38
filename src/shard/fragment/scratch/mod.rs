//! Temporary files: where a core keeps rows that its statements have no memory for.
//!
//! What it is: [`Scratch`], a core's folder for them, and [`ScratchFile`], the file of one executor, which does what the
//! executor's operators ask for ([`Executor::take_work`]): keeps blocks and gives them back. The coordinator spills through
//! [`RowStore`], [`KeyMap`] and [`Sorter`].
//!
//! What it does not do: nothing here is ever synced or recovered.
//!
//! Invariants:
//! - A file has no name once it is open, so it is gone with the process, however that ends; what a crash between the two
//!   leaves is removed at the next start. Its space is given back when the executor is dropped, by a task of its own.
//! - Where a block lies and its checksum stand in memory only: bytes that changed on the disk, or that are those of
//!   another block, are an error (XX001) and never rows.
//! - A file grows to its statement's limit at most (53400). A full disk ends the statement (53100) and nothing else.

mod key_map;
mod key_run;
mod row_store;
mod shared;
mod sorter;
mod space;
#[cfg(test)]
mod store_tests;
#[cfg(test)]
mod tests;

pub use crate::rpc::ScratchStatistics as Statistics;
pub use key_map::KeyMap;
pub use row_store::{RowStore, SpillLimits};
pub use sorter::{Sorted, Sorter};

use super::scans::Scans;
use crate::{
    base::{
        boxed::{Boxed, boxed},
        hash::{self, HashMap},
        sqlstate::SqlState,
    },
    env::{Buffer, Env, File, OpenOptions, TaskClass},
    error::{Error, Result},
    sql::{
        execute::{
            Executor,
            memory::{Budget, Held},
            spill::{BlockId, Work},
        },
        expr::context::SpilledRows,
    },
};
use shared::SharedWriter;
use space::Space;
use std::{cell::Cell, collections::BTreeMap, path::PathBuf, rc::Rc};

/// The temporary files of a core, and the memory of its statements. Clones share it.
#[derive(Clone)]
pub struct Scratch(Rc<Shared>);

struct Shared {
    env: Env,
    folder: PathBuf,
    budget: Budget,
    scans: Scans,
    shared_files: shared::SharedFiles,
    next: Cell<u64>,
    files: Cell<u64>,
    bytes: Cell<u64>,
    written_bytes: Cell<u64>,
}

fn add(cell: &Cell<u64>, more: u64) {
    cell.set(cell.get() + more);
}

impl Scratch {
    /// Makes the folder, or empties it.
    pub async fn open(env: Env, folder: PathBuf, budget: Budget) -> Result<Scratch> {
        let failed = |error| Error::io(format!("cannot empty the temporary folder {}", folder.display()), error);
        env.create_dir_all(&folder).await.map_err(failed)?;
        for name in env.list(&folder).await.map_err(failed)? {
            env.remove(&folder.join(name)).await.map_err(failed)?;
        }
        let counts = || Cell::new(0);
        Ok(Scratch(Rc::new(Shared {
            env,
            folder,
            shared_files: shared::SharedFiles::default(),
            scans: Scans::new(budget.limit()),
            budget,
            next: counts(),
            files: counts(),
            bytes: counts(),
            written_bytes: counts(),
        })))
    }

    /// Memory of the core's statements.
    pub fn budget(&self) -> &Budget {
        &self.0.budget
    }

    pub(super) fn scans(&self) -> &Scans {
        &self.0.scans
    }

    /// Figures as of now.
    pub fn statistics(&self) -> Statistics {
        Statistics {
            files: self.0.files.get(),
            bytes: self.0.bytes.get(),
            written_bytes: self.0.written_bytes.get(),
            memory_bytes: (self.0.budget.used() + self.0.budget.result_bytes()) as u64,
            memory_bytes_max: self.0.budget.limit() as u64,
        }
    }

    /// The file of an executor; it is made when there is something to write.
    pub fn file(&self, bytes_max: u64) -> ScratchFile {
        let held = self.0.budget.hold(0);
        ScratchFile {
            scratch: self.clone(),
            open: None,
            blocks: HashMap::default(),
            space: Space::default(),
            bytes_max,
            held,
            work_tables: BTreeMap::new(),
        }
    }
}

/// The temporary file of one executor.
pub struct ScratchFile {
    scratch: Scratch,
    open: Option<Open>,
    blocks: HashMap<BlockId, Block>,
    space: Space,
    bytes_max: u64,
    /// Memory of `blocks`.
    held: Held,
    /// By source: what is spilled of the rows that the next run of a recursive term reads.
    work_tables: BTreeMap<usize, SharedWriter>,
}

struct Open {
    file: File,
    /// The name it had.
    path: PathBuf,
}

/// Where a block lies.
#[derive(Clone, Copy)]
struct Block {
    offset: u64,
    /// Without what pads it.
    bytes: usize,
    checksum: u64,
}

fn padded(bytes: usize) -> u64 {
    bytes.next_multiple_of(File::ALIGNMENT) as u64
}

impl ScratchFile {
    /// Does what the executor's operators wait for.
    pub async fn carry_out(&mut self, executor: &mut Executor) -> Result<()> {
        let env = self.scratch.0.env.clone();
        let began = executor.is_watched().then(|| env.now());
        for work in executor.take_work() {
            match work {
                Work::Write(block, bytes) => self.write(block, &bytes).await?,
                Work::Peek(block) => executor.put_found(block, self.peek(block).await?),
                Work::Discard(block) => self.discard(block),
                Work::ReadShared(block, file) => {
                    executor.put_found(block, self.scratch.0.shared_files.read(file, block.index).await?)
                }
                Work::WriteWorkTable(source, bytes) => {
                    let new = || SharedWriter::new(&self.scratch, self.bytes_max);
                    boxed(self.work_tables.entry(source).or_insert_with(new).push_encoded(&bytes)).await?;
                }
                Work::Read(block) => {
                    let bytes = self.read(block).await?;
                    executor.put_found(block, bytes);
                }
            }
        }
        let took = began.map(|began| env.now().saturating_sub(began));
        executor.work_done(took.unwrap_or_default());
        Ok(())
    }

    /// The spilled rows of the work table of a source whose next run begins.
    pub fn take_work_table(&mut self, source: usize) -> Option<SpilledRows> {
        self.work_tables.remove(&source)?.finish()
    }

    /// Stores a block.
    pub(super) fn write<'a>(&'a mut self, id: BlockId, bytes: &'a [u8]) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let scratch = self.scratch.clone();
            let Open { file, path } = self.opened().await?;
            let (file, path) = (file.clone(), path.clone());
            let before = self.space.end();
            let offset = self.space.take(padded(bytes.len()));
            add(&scratch.0.bytes, self.space.end() - before);
            if offset + padded(bytes.len()) > self.bytes_max {
                // A row store may go on after a rollback to a savepoint.
                self.space.give_back(offset, padded(bytes.len()));
                let message = format!("temporary file size exceeds temp_file_limit ({}kB)", self.bytes_max >> 10);
                return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
                    .with_hint("Narrow the query, or raise temp_file_limit if there is room on the disk."));
            }
            add(&scratch.0.written_bytes, padded(bytes.len()));
            let written = file.write_at(offset, Buffer::padded(bytes)).await;
            written.map_err(|error| Error::io(format!("cannot write the temporary file {}", path.display()), error))?;
            self.blocks.insert(id, Block { offset, bytes: bytes.len(), checksum: hash::bytes(bytes) });
            self.held.change(self.blocks.capacity() * size_of::<(BlockId, Block)>() + self.space.bytes());
            Ok(())
        })
    }

    /// Reads a block, and frees its space.
    pub(super) async fn read(&mut self, id: BlockId) -> Result<Vec<u8>> {
        let bytes = self.peek(id).await?;
        self.discard(id);
        Ok(bytes)
    }

    fn discard(&mut self, id: BlockId) {
        if let Some(block) = self.blocks.remove(&id) {
            self.space.give_back(block.offset, padded(block.bytes));
        }
    }

    /// Reads a block, which stays in the file.
    async fn peek(&self, id: BlockId) -> Result<Vec<u8>> {
        let lost = || Error::internal(format!("rows that were put aside are lost: {id:?}"));
        let block = *self.blocks.get(&id).ok_or_else(lost)?;
        let Open { file, path } = self.open.as_ref().ok_or_else(lost)?;
        let read = file.read_at(block.offset, padded(block.bytes) as usize).await;
        let read =
            read.map_err(|error| Error::io(format!("cannot read the temporary file {}", path.display()), error))?;
        let bytes = read.get(..block.bytes).filter(|bytes| hash::bytes(bytes) == block.checksum);
        let Some(bytes) = bytes else {
            let message = format!("the temporary file {} is damaged at byte {}", path.display(), block.offset);
            return Err(
                Error::corrupt(message).with_hint("Run the statement again; if this comes again, check the disk.")
            );
        };
        Ok(bytes.to_vec())
    }

    /// The file, which loses its name as soon as it is there.
    async fn opened(&mut self) -> Result<&Open> {
        if self.open.is_none() {
            let Shared { env, folder, next, files, .. } = &*self.scratch.0;
            add(next, 1);
            let path = folder.join(format!("{}.tmp", next.get()));
            let failed = |error| Error::io(format!("cannot make the temporary file {}", path.display()), error);
            let file = env.open(&path, OpenOptions::replacing()).await.map_err(failed)?;
            add(files, 1);
            let removed = env.remove(&path).await.map_err(failed);
            self.open = Some(Open { file, path });
            removed?;
        }
        self.open.as_ref().ok_or_else(|| Error::internal("a temporary file was opened and is not there"))
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        let Some(Open { file, .. }) = self.open.take() else { return };
        let (scratch, end) = (self.scratch.clone(), self.space.end());
        let closing = async move {
            // The space comes back with the last handle; giving it back before keeps that off this core.
            let closed = match file.truncate(0).await {
                Ok(()) => file.close().await,
                Err(error) => Err(error),
            };
            if let Err(error) = closed {
                tracing::warn!(%error, "a temporary file was not closed");
            }
            let Shared { files, bytes, .. } = &*scratch.0;
            files.set(files.get() - 1);
            bytes.set(bytes.get() - end);
        };
        self.scratch.0.env.spawn(TaskClass::Background, closing).detach();
    }
}
