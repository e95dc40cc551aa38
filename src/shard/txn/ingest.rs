//! Bulk loads of replicated tablets: the leader builds the SSTables once, and each travels in a log record of its own.
//!
//! The files, sorted and compressed, take the way of all other records. So a quorum has them durably before the prepare or commit
//! that follows them in the log, and a replica that misses them gets them again from the log or in a snapshot. Followers neither
//! sort nor compress: their flush task writes the bytes as they are (`storage/lsm/ingest.rs`).
//!
//! The leader installs the bulk first, because the files contain its version. It then builds and logs them, at the pace of the journal. Followers still get the versions of
//! each key in order: earlier writers had their records appended before the installation, and the open version keeps later ones
//! away until the statement has ended, which is after the last file. If the leader fails halfway, the statement fails, and no commit
//! ever names the version. The leader's own tree may have the files before their records commit, and then gets them again in a
//! replay. Both are harmless, as for a spill (`spill.rs`).

use super::{
    Broken, Failure, Transactions, applying::Work, failure::gone, record::Encoder, state::State, write::Writer,
};
use crate::{
    base::{limits::JOURNAL_BYTES_MAX, time::Timestamp},
    error::Effect,
    storage::lsm::SharedBulk,
};

impl Transactions {
    /// Logs the SSTables of the bulk `at`, which has just been installed.
    pub(super) async fn ship(&self, writer: &Writer, at: Timestamp, bulk: SharedBulk) -> Result<(), Failure> {
        let (journal, sstables) = (&self.0.journal, bulk.into_sstables().await);
        for sstable in sstables.into_iter().filter(|_| !self.is_broken(Broken::UnshippedSstables)) {
            if sstable.bytes().len() > JOURNAL_BYTES_MAX / 2 {
                // It ends with a very long row, and the group takes such a record only on its own.
                journal.write_out();
                journal.durable(journal.end()).await.map_err(|error| error.with_effect(Effect::NotDone))?;
            }
            journal.room().await;
            check_installing(&mut self.0.state.borrow_mut(), writer, at)?;
            journal.check_followers()?;
            let end = {
                let mut record = self.0.record.borrow_mut();
                Encoder::ingested(&mut record, writer.transaction, at, sstable.bytes());
                journal.append(&record)?
            };
            self.0.state.borrow_mut().applying.push(end, Work::Nothing);
        }
        let mut state = self.0.state.borrow_mut();
        check_installing(&mut state, writer, at)?;
        writer.open(&mut state)?.installing = None;
        Ok(())
    }
}

/// Fails if the statement was rolled back meanwhile: others may have written its keys since.
fn check_installing(state: &mut State, writer: &Writer, at: Timestamp) -> Result<(), Failure> {
    if writer.open(state)?.installing_version() == Some(at) { Ok(()) } else { Err(gone()) }
}
