//! The blocks that a merge can pass on as they are: no other source has a key among theirs, and each of their keys has one live
//! version. Only their keys are read, for the new filter. They are not merged, encoded or compressed again.

use super::RunCursor;
use crate::{
    base::{key::PREFIX_BYTES, time::Timestamp},
    error::Result,
    storage::lsm::{
        merge::{Merge, Source},
        table::builder::TableBuilder,
    },
};

/// Makes a forward walk keep the compressed form of the blocks that it reads.
pub fn keep_stored(run: &mut RunCursor) {
    run.ahead.stored = Some(Box::default());
}

/// See the module. All its keys have the same storage, index and bucket.
pub struct WholeBlock<'a> {
    run: &'a mut RunCursor,
    /// The oldest and the newest version.
    pub times: (Timestamp, Timestamp),
    pub entries: usize,
}

impl<'a> WholeBlock<'a> {
    /// The block that begins with the current version of a forward merge.
    #[inline]
    pub fn at(merge: &'a mut Merge) -> Option<WholeBlock<'a>> {
        // The timestamps in a stamped SSTable must be replaced.
        if !matches!(merge.current()?, Source::Run(run) if run.data.is_at_first() && run.stamp.is_none()) {
            return None;
        }
        let (Source::Run(run), others) = merge.first_and_next_key()? else { return None };
        let block = run.data.block()?;
        let (times, entries) = (block.plain_times()?, block.entries());
        let is_whole =
            run.is_undisturbed(&run.index, others) && run.index.key().starts_with(run.key().get(..PREFIX_BYTES)?);
        is_whole.then_some(WholeBlock { run, times, entries })
    }

    /// The key that the merge stands on: the first, and after a copy the last.
    pub fn key(&self) -> &[u8] {
        self.run.key()
    }

    /// At or after its last key.
    pub fn end(&self) -> &[u8] {
        self.run.index.key()
    }

    /// Adds the block to an SSTable, and moves the merge to its last entry. False if the builder wants the entries singly.
    pub fn copy_to(&mut self, builder: &mut TableBuilder) -> Result<bool> {
        let run = &mut *self.run;
        let (table, handle) = (&run.tables[run.table], run.handle()?);
        let stored = run.ahead.stored.as_ref().and_then(|stored| stored.get(table.meta.number, handle));
        builder.copy_block(&mut run.data, stored).map_err(table.damage(handle.offset))
    }
}
