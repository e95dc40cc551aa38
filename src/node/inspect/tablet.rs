//! The tablets of a core as its files hold them: an LSM tree and a sequence of transaction records each.
//!
//! The records of the home tablet are in the core's log. Those of a replica are the commands in its Raft entries, which are in the
//! same log; their positions are the entries' indexes.

use super::{folders::Core, looker::Looker};
use crate::{
    base::ids::TabletId,
    error::Result,
    replication::raft::{self, Payload},
    storage::log::LogPosition,
    tablet::{raft as replicas, raft::Recovered},
};
use std::path::PathBuf;

/// The home tablet of a core, or one of its replicas.
pub struct Tablet<'a> {
    pub id: TabletId,
    /// The directory of its LSM tree.
    pub tree: PathBuf,
    core: &'a Core,
    /// `None` for the home tablet.
    raft: Option<raft::Stored>,
}

impl<'a> Tablet<'a> {
    /// The tablet that every core has.
    pub fn home(core: &'a Core) -> Tablet<'a> {
        Tablet { id: TabletId(core.shard.0.into()), tree: core.home.clone(), core, raft: None }
    }

    /// The home tablet, then the replicas or why they cannot be read. Like a starting node, it holds their entries in memory.
    pub async fn all(looker: &Looker, core: &'a Core) -> Vec<Result<Tablet<'a>>> {
        let mut tablets = vec![Ok(Tablet::home(core))];
        if core.replicas.is_empty() {
            return tablets;
        }
        let mut recovered = Recovered::default();
        let read = async {
            let range = core.log_range(&looker.env).await?;
            let visit = |end, bytes: &[u8]| match bytes.first() == Some(&replicas::MARK) {
                true => recovered.visit(end, bytes),
                false => Ok(()),
            };
            looker.log(core, range, visit).await
        };
        if let Err(error) = read.await {
            // Replaying the home tablet meets the same damage and reports it.
            tracing::debug!(%error, "reading a log for its replicas");
        }
        tablets.extend(recovered.into_logs().map(|log| {
            let (id, directory, raft) = log?;
            Ok(Tablet { id, tree: core.home.join("tablets").join(directory), core, raft: Some(raft) })
        }));
        tablets
    }

    /// Whether the record at this position is known to be final. A replica stores its commit index late, so its last entries may
    /// be committed without its files showing that.
    pub fn is_confirmed(&self, position: LogPosition) -> bool {
        self.raft.as_ref().is_none_or(|raft| position.0 <= raft.hard_state.commit.max(raft.applied).0)
    }

    /// Visits each transaction record that recovery would read, with the position of its end.
    pub async fn records(
        &self,
        looker: &Looker,
        mut visit: impl FnMut(LogPosition, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let Some(raft) = &self.raft else {
            let range = self.core.log_range(&looker.env).await?;
            let own =
                |end, bytes: &[u8]| if bytes.first() == Some(&replicas::MARK) { Ok(()) } else { visit(end, bytes) };
            return looker.log(self.core, range, own).await.map(drop);
        };
        raft.entries.iter().try_for_each(|entry| match &entry.payload {
            Payload::Command(bytes) => visit(LogPosition(entry.id.index.0), &bytes[..]),
            Payload::Noop | Payload::Membership(_) => Ok(()),
        })
    }
}
