//! What a start believes: a core's log and tree are taken for whole only if they fit together.
//!
//! The tree is read first, and changed last: it begins when the log was read to its end, which is where it had come to at least,
//! and when all that the log says of the tree is there. Until then whoever has put a wrong file there can put the right one back.
//!
//! How far both have come is noted when the core is closed, when it has written nothing for a moment, and now and then while it
//! writes ([`Notes`]), so that a start after a crash knows it as well. What came after is known from the two alone: see the
//! opening of `storage::log`.

use super::raft::{self, Recovered};
use crate::{
    base::sqlstate::SqlState,
    env::Env,
    error::{Error, Result},
    storage::{
        log::{self, Log},
        lsm::{self, Extent, Lsm, Reached},
    },
    txn::{self, Common, Follower, Journal, Transactions},
};
use std::{path::Path, time::Duration};

/// How often it is noted how far log and tree have come while there is always something to write.
const NOTE_EVERY: Duration = Duration::from_secs(30);

/// Opens log and the core's own tree and reads what the log tells, of replicas, too.
pub(super) async fn read(
    common: &Common,
    log: log::Options,
    lsm: lsm::Options,
    replication: Option<&raft::Options>,
) -> Result<(Log, Transactions, Recovered)> {
    let mut home = Follower::read(&common.env, lsm, common.sequencer.clone()).await?;
    let tree = home.lsm().clone();
    let log = log::Options { reached: tree.log_reached(), ..log };
    let needed = match replication {
        None => None,
        Some(replication) => {
            let doing = |error| Error::io(format!("cannot make {}", replication.dir.display()), error);
            common.env.create_dir_all(&replication.dir).await.map_err(doing)?;
            raft::read_needed(&common.env, &replication.dir).await?
        }
    };
    let from = needed.unwrap_or(home.end());
    let mut recovered = Recovered::reading_from(from);
    // A tree begins before anything is written to its log.
    let is_new = tree.extent() == Extent::default();
    let visit = |end, record: &[u8]| match record.first() {
        _ if is_new => Err(Error::corrupt("there are records in it")),
        Some(&raft::MARK) => recovered.visit(end, record),
        _ => {
            recovered.pass(end);
            home.apply(end, record)
        }
    };
    let folder = log.dir.clone();
    let opened = Log::open(&common.env, log, from, visit).await;
    let log = opened.map_err(|error| match is_new && error.state() == SqlState::DATA_CORRUPTED {
        true => tree_missing(tree.dir(), &folder).with_detail(error.message()),
        false => error,
    })?;
    match replication {
        None => txn::release_when_flushed(home.lsm(), &log),
        Some(_) if needed.is_some() => {}
        Some(replication) => raft::write_needed(&common.env, &replication.dir, from).await?,
    }
    txn::flush_when_durable(home.lsm(), &log);
    tree.begin().await?;
    let transactions = home.lead(common, Journal::Own(log.clone()));
    transactions.enter_while_writing(&log);
    Ok((log, transactions, recovered))
}

/// There is no tree where a log is that belongs to one.
pub fn tree_missing(tree: &Path, log: &Path) -> Error {
    let (tree, log) = (tree.display(), log.display());
    Error::corrupt(format!("the tree in {tree} is missing: the log in {log} belongs to it"))
        .with_hint("Put the folder back, or restore the node from a backup.")
}

/// Notes how far a core's log and tree have come, if they have come further.
#[derive(Default)]
pub(super) struct Notes {
    /// What it saw when it looked last.
    seen: Reached,
    noted: Reached,
    /// In the time of the core.
    noted_at: Duration,
}

impl Notes {
    /// To be called now and then. Ends the process if it cannot sync: the tables lie in the same folder.
    pub async fn look(&mut self, env: &Env, lsm: &Lsm, log: &Log) {
        let (reached, now) = (Reached { extent: lsm.extent(), log: log.durable_end() }, env.now());
        let is_at_rest = std::mem::replace(&mut self.seen, reached) == reached;
        if reached != self.noted && (is_at_rest || now.saturating_sub(self.noted_at) > NOTE_EVERY) {
            (self.noted, self.noted_at) = (reached, now);
            if let Err(error) = note(lsm, reached).await {
                env.halt(&format!("{error}; what is on disk is unknown")).await;
            }
        }
    }
}

/// Notes how far a core's log and tree have come. On a full disk it stays at what was noted before, which is still true.
pub(super) async fn note(lsm: &Lsm, reached: Reached) -> Result<()> {
    match lsm.note_reached(reached).await {
        Err(error) if error.state() == SqlState::DISK_FULL => {
            tracing::debug!(%error, "the next start will know less of what must be there");
            Ok(())
        }
        noted => noted,
    }
}
