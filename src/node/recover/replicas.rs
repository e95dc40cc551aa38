//! Finds the replicas in the surviving directories, and replays the best ones in memory.
//!
//! Of a Raft or leader-follower tablet, that is the undamaged replica with the most recent log. Its whole log counts, because a lost
//! leader may have acknowledged entries that the survivor does not know as committed. Of a multi-leader tablet all replicas count.
//!
//! A damaged replica still gives the end of its log to an undamaged one. Without such a one, it gives the blocks that can be read.

use super::{
    Recovery,
    report::{Notes, is_damage},
    survivor::Survivor,
};
use crate::{
    base::{
        ids::{ShardId, TabletId},
        time::Timestamp,
    },
    error::{Error, Result},
    node::{Progress, inspect::Core},
    replication::raft::{self, EntryId, Payload},
    storage::{
        log::{self, LogPosition},
        lsm::{self, Gap, Stored},
    },
    tablet::{
        self,
        raft::{MARK, Recovered, adopt::REPLICAS_DIR, read_needed},
    },
    txn::{Broken, OfflineReplica, Sequencer},
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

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
    /// The keys that damage may hide, or show in older versions.
    pub gaps: Vec<Gap>,
    last: EntryId,
}

impl Source {
    /// Whether damage affects keys that begin with `prefix`.
    pub fn has_gap_in(&self, prefix: &[u8]) -> bool {
        self.gaps.iter().any(|gap| gap.has_prefix(prefix))
    }

    /// Applies the entries of a log that follow its last one. Its SSTables have those up to `flushed`.
    fn replay(&mut self, log: &raft::Stored, flushed: LogPosition, broken: Option<Broken>) -> Result<()> {
        for entry in &log.entries {
            let is_unconfirmed = entry.id.index > log.hard_state.commit;
            if entry.id.index <= self.last.index || is_unconfirmed && Broken::RecoversWithoutLogTail.is_selected(broken)
            {
                continue;
            }
            self.last = entry.id;
            let (Payload::Command(record), end) = (&entry.payload, LogPosition(entry.id.index.0)) else { continue };
            self.unconfirmed += usize::from(is_unconfirmed && !self.is_multi);
            let unflushed = if end > flushed { record.len() as u64 } else { 0 };
            (self.bytes, self.raw_bytes) = (self.bytes + unflushed, self.raw_bytes + unflushed);
            let applied = LogPosition(log.applied.0).min(flushed);
            self.replica.replay(end, record, applied)?;
        }
        Ok(())
    }
}

/// A replica in a surviving directory, before its tree is read.
struct Found<'a> {
    survivor: &'a Survivor,
    tablet: TabletId,
    dir: PathBuf,
    log: raft::Stored,
}

impl Found<'_> {
    fn last(&self) -> EntryId {
        self.log.entries.last().map_or(self.log.base, |entry| entry.id)
    }

    /// Whether its log goes on from another that ends with `last`. Logs that share an entry are equal up to it.
    fn continues(&self, last: EntryId) -> bool {
        self.log.base == last || self.log.entries.iter().any(|entry| entry.id == last)
    }
}

/// How a tree is opened for one scan.
pub(super) fn tree_options(dir: &Path) -> lsm::Options {
    lsm::Options { cache_bytes: CACHE_BYTES, read_ahead_bytes: READ_AHEAD_BYTES, ..lsm::Options::new(dir, 64 << 20) }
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
        let (survivors, mut damaged) = (self.survivors, Vec::new());
        let cores: u64 = survivors.iter().map(|survivor| u64::from(survivor.identity.shards)).sum();
        let shards = survivors.iter().flat_map(|it| (0..it.identity.shards).map(move |shard| (it, ShardId(shard))));
        for (done, (survivor, shard)) in (0u64..).zip(shards) {
            let core = survivor.core(shard);
            let logs = self.read_logs(&core).await?;
            let count = logs.len() as u64;
            for (number, (name, (tablet, log))) in (0u64..).zip(logs) {
                let progress = Progress { done_bytes: done * count + number, all_bytes: cores * count };
                self.recovery.operator.progress("reading", progress);
                let found = Found { survivor, tablet, dir: core.home.join(REPLICAS_DIR).join(name), log };
                match Box::pin(self.consider(&found, false)).await {
                    Err(error) if is_damage(&error) => damaged.push((found, error)),
                    considered => considered?,
                }
            }
        }
        damaged.sort_by_key(|(found, _)| std::cmp::Reverse(found.last()));
        for (found, damage) in damaged {
            Box::pin(self.salvage(&found, damage)).await?;
        }
        self.sources.sort_by_key(|source| source.tablet);
        Ok(self.sources)
    }

    /// The Raft logs of a core, by the names of their trees' directories.
    async fn read_logs(&mut self, core: &Core) -> Result<BTreeMap<String, (TabletId, raft::Stored)>> {
        let (env, mut recovered, dir) = (self.recovery.env, Recovered::default(), core.home.join(REPLICAS_DIR));
        let reading = async {
            let (from, reached) = match core.log_range(env).await {
                // The replicas do not need the core's own tree.
                Err(error) if is_damage(&error) => (read_needed(env, &dir).await?.unwrap_or_default(), core.log_end),
                range => range?,
            };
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
        self.notes.add_damage(&format!("only a part of the log in {} is used", core.log.display()), error)?;
        // A tree without its log is better than no replica.
        logs.retain(|_, (_, log)| log.base.index.0 > 0 || !log.entries.is_empty());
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

    /// Uses what it can of a damaged replica, once the undamaged ones are known.
    async fn salvage(&mut self, found: &Found<'_>, damage: Error) -> Result<()> {
        let (broken, node) = (self.recovery.broken, &found.survivor.member.name);
        let rival = self.sources.iter().position(|other| other.tablet == found.tablet && !other.is_multi);
        let consequence = match rival.map(|at| &mut self.sources[at]) {
            Some(rival) if rival.last >= found.last() => "is not needed".to_owned(),
            Some(rival) if found.continues(rival.last) => {
                let flushed = rival.replica.lsm().flushed();
                rival.replay(&found.log, flushed, broken)?;
                format!("gives only its later log entries to that on {}", rival.node)
            }
            Some(rival) => format!("has later writes, but is not used while {} is among the survivors", rival.node),
            None => match self.consider(found, true).await {
                Ok(()) => "is used without its damaged blocks".to_owned(),
                Err(error) if is_damage(&error) => "cannot be used".to_owned(),
                Err(error) => return Err(error),
            },
        };
        self.notes.add_damage(&format!("the replica of tablet {} on {node} {consequence}", found.tablet), damage)
    }

    /// Makes a replica a source, unless it is empty or a better one is known.
    async fn consider(&mut self, found: &Found<'_>, skips_damage: bool) -> Result<()> {
        let (Found { survivor, dir, log, .. }, tablet, last) = (found, found.tablet, found.last());
        let is_multi = self.survivors.iter().any(|survivor| survivor.topology.is_multi(tablet));
        let is_rival = |other: &Source| other.tablet == tablet && !is_multi;
        if last.index.0 == 0 || self.sources.iter().any(|other| is_rival(other) && other.last >= last) {
            return Ok(());
        }
        let env = self.recovery.env;
        let tree = if lsm::is_tree(env, dir).await? { Stored::read(env, dir).await? } else { None };
        let tree = tree.ok_or_else(|| tablet::tree_missing(dir, &survivor.folders.logs))?;
        let (mut bytes, mut raw_bytes, mut gaps) = (0u64, 0u64, Vec::new());
        for (_, table) in tree.tables() {
            let count = |version: lsm::StoredVersion<'_>| -> Result<()> {
                raw_bytes += (version.key.len() + version.value.map_or(0, <[u8]>::len)) as u64;
                Ok(())
            };
            let reading = async { tree.open(table).await?.read_all(count).await };
            if let Err(error) = reading.await {
                let more = if skips_damage && is_damage(&error) { tree.gaps(table).await? } else { Vec::new() };
                // Damage behind right checksums cannot be skipped.
                if more.is_empty() {
                    return Err(error);
                }
                gaps.extend(more);
            }
            bytes += table.file_bytes;
        }
        let options = lsm::Options { skips_damage, ..tree_options(dir) };
        let replica = OfflineReplica::read(env, options, self.clock.clone()).await?;
        let logged_after = if log.base.index.0 == 0 { Timestamp::MIN } else { replica.lsm().newest_commit() };
        let (node, last) = (survivor.member.name.clone(), log.base);
        let mut source =
            Source { tablet, node, is_multi, replica, unconfirmed: 0, logged_after, bytes, raw_bytes, gaps, last };
        source.replay(log, tree.state.flushed, self.recovery.broken)?;
        // A transaction that has only locked keys here leaves no timestamp in the SSTables.
        if log.base.index.0 > 0 {
            source.logged_after = logged_after.max(source.replica.first_logged.unwrap_or(Timestamp::MIN));
        }
        self.sources.retain(|other| !is_rival(other));
        self.sources.push(source);
        Ok(())
    }
}
