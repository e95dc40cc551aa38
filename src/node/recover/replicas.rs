//! Finds the replicas in the surviving directories, and replays the best ones in memory.
//!
//! Of a Raft or leader-follower tablet, that is the undamaged replica with the most recent log. Its whole log counts, because a lost
//! leader may have acknowledged entries that the survivor does not know as committed. Of a multi-leader tablet all replicas count.

use super::{Recovery, report::Notes, survivor::Survivor};
use crate::{
    base::{
        ids::{ShardId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Error, Result},
    node::{Progress, folder::of_shard, inspect::Core},
    replication::raft::{self, EntryId, Payload},
    storage::{
        log::{self, LogPosition},
        lsm::{self, Stored},
    },
    tablet::{
        self,
        raft::{MARK, Recovered, adopt::REPLICAS_DIR},
    },
    txn::{Broken, OfflineReplica, Sequencer},
};
use std::{collections::BTreeMap, path::Path, sync::Arc};

/// The block cache and the read-ahead of each tree. All trees are scanned at once, and once.
const CACHE_BYTES: usize = 512 << 10;
const READ_AHEAD_BYTES: usize = 64 << 10;

/// A replica that rows are taken from.
pub(super) struct Source {
    pub tablet: TabletId,
    /// The name of its node.
    pub node: String,
    pub is_multi: bool,
    pub replica: OfflineReplica,
    /// Its log entries beyond the commit index.
    pub unconfirmed: usize,
    /// A transaction that committed here after this time is still in the log.
    pub logged_after: Timestamp,
    /// Of its SSTables and of the log entries that these lack.
    pub bytes: u64,
    /// The same without compression.
    pub raw_bytes: u64,
    last: EntryId,
}

/// The search through all directories.
pub(super) struct Search<'a> {
    pub recovery: &'a Recovery<'a>,
    pub survivors: &'a [Survivor],
    /// Follows every timestamp that is read.
    pub clock: Arc<Sequencer>,
    pub notes: &'a mut Notes,
    pub sources: Vec<Source>,
}

impl Search<'_> {
    /// The sources, in the order of their tablets.
    pub async fn run(mut self) -> Result<Vec<Source>> {
        let survivors = self.survivors;
        let cores: u64 = survivors.iter().map(|survivor| u64::from(survivor.identity.shards)).sum();
        let shards = survivors.iter().flat_map(|it| (0..it.identity.shards).map(move |shard| (it, ShardId(shard))));
        for (done, (survivor, shard)) in (0u64..).zip(shards) {
            let (home, log) =
                (survivor.folders.data.join(of_shard(shard)), survivor.folders.logs.join(of_shard(shard)));
            let core = Core { shard, log, log_end: LogPosition::default(), home, replicas: Vec::new() };
            let logs = self.read_logs(&core).await?;
            let count = logs.len() as u64;
            for (number, (name, (tablet, log))) in (0u64..).zip(logs) {
                let progress = Progress { done_bytes: done * count + number, all_bytes: cores * count };
                self.recovery.operator.progress("reading", progress);
                let dir = core.home.join(REPLICAS_DIR).join(name);
                if let Err(error) = Box::pin(self.consider(survivor, tablet, &dir, log)).await {
                    self.note_damage(
                        &format!("the replica of partition {tablet} on {} is not used", survivor.member.name),
                        error,
                    )?;
                }
            }
        }
        self.sources.sort_by_key(|source| source.tablet);
        Ok(self.sources)
    }

    /// Any other error may pass, and must not cost a replica.
    fn note_damage(&mut self, consequence: &str, error: Error) -> Result<()> {
        if error.state() != SqlState::DATA_CORRUPTED {
            return Err(error);
        }
        self.notes.add("damaged", format!("{consequence}: {}", error.message()));
        Ok(())
    }

    /// The Raft logs of a core, by the names of their trees' directories.
    async fn read_logs(&mut self, core: &Core) -> Result<BTreeMap<String, (TabletId, raft::Stored)>> {
        let (env, mut recovered) = (self.recovery.env, Recovered::default());
        let reading = async {
            let (from, reached) = core.log_range(env).await?;
            let visit = |end: LogPosition, record: &[u8]| match record.first() {
                Some(&MARK) => recovered.visit(end, record),
                _ => Ok(()),
            };
            log::read(env, &core.log, from, reached, visit).await
        };
        let (mut damage, mut logs) = (reading.await.err(), BTreeMap::new());
        for found in recovered.into_logs() {
            match found {
                Ok((tablet, name, log)) => _ = logs.insert(name, (tablet, log)),
                Err(error) => damage = damage.or(Some(error)),
            }
        }
        let Some(error) = damage else { return Ok(logs) };
        self.note_damage(&format!("only a part of the log in {} is used", core.log.display()), error)?;
        // A tree without its log is better than no replica.
        let dir = core.home.join(REPLICAS_DIR);
        for name in env.list(&dir).await.map_err(|error| Error::io(format!("cannot read {}", dir.display()), error))? {
            let number = name.strip_prefix("tablet_").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
            if let Some(number) = number
                && let Ok(Some(tree)) = Stored::read(env, &dir.join(&name)).await
            {
                let log = raft::Stored { base: EntryId::new(0, tree.state.flushed.0), ..raft::Stored::default() };
                logs.entry(name).or_insert((TabletId(number), log));
            }
        }
        Ok(logs)
    }

    /// Makes a replica a source, unless it is empty or a better one is known.
    async fn consider(&mut self, survivor: &Survivor, tablet: TabletId, dir: &Path, log: raft::Stored) -> Result<()> {
        let is_multi = self.survivors.iter().any(|survivor| survivor.topology.is_multi(tablet));
        let last = log.entries.last().map_or(log.base, |entry| entry.id);
        let is_rival = |other: &Source| other.tablet == tablet && !is_multi;
        if last.index.0 == 0 || self.sources.iter().any(|other| is_rival(other) && other.last >= last) {
            return Ok(());
        }
        let env = self.recovery.env;
        let tree = if lsm::is_tree(env, dir).await? { Stored::read(env, dir).await? } else { None };
        let tree = tree.ok_or_else(|| tablet::tree_missing(dir, &survivor.folders.logs))?;
        let (mut bytes, mut raw_bytes) = (0u64, 0u64);
        for (_, table) in tree.tables() {
            let count = |version: lsm::StoredVersion<'_>| -> Result<()> {
                raw_bytes += (version.key.len() + version.value.map_or(0, <[u8]>::len)) as u64;
                Ok(())
            };
            tree.open(table).await?.read_all(count).await?;
            bytes += table.file_bytes;
        }
        let options = lsm::Options {
            cache_bytes: CACHE_BYTES,
            read_ahead_bytes: READ_AHEAD_BYTES,
            ..lsm::Options::new(dir, 64 << 20)
        };
        let mut replica = OfflineReplica::read(env, options, self.clock.clone()).await?;
        let logged_after = if log.base.index.0 == 0 { Timestamp::MIN } else { replica.lsm().newest_commit() };
        let mut unconfirmed = 0;
        for entry in &log.entries {
            let (Payload::Command(record), end) = (&entry.payload, LogPosition(entry.id.index.0)) else { continue };
            if entry.id.index > log.hard_state.commit
                && Broken::RecoversWithoutLogTail.is_selected(self.recovery.broken)
            {
                break;
            }
            unconfirmed += usize::from(entry.id.index > log.hard_state.commit && !is_multi);
            let unflushed = if end > tree.state.flushed { record.len() as u64 } else { 0 };
            (bytes, raw_bytes) = (bytes + unflushed, raw_bytes + unflushed);
            replica.replay(end, record, LogPosition(log.applied.0))?;
        }
        self.sources.retain(|other| !is_rival(other));
        let node = survivor.member.name.clone();
        self.sources.push(Source {
            tablet,
            node,
            is_multi,
            replica,
            unconfirmed,
            logged_after,
            bytes,
            raw_bytes,
            last,
        });
        Ok(())
    }
}
