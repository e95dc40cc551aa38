//! Finds the acknowledged writes that replication can no longer deliver, for `coordinator/lost_writes/salvage.rs`:
//!
//! - those of a replica that the topology has *evicted* while it was away, and that no peer listens to any more;
//! - those to a storage that a schema change has retired meanwhile (`catalog/retired.rs`).
//!
//! An evicted replica cannot be repaired, so its readers pass over damage and report what they have missed.
//!
//! Invariant: an evicted replica is not removed, and a retired storage is not collected, until the job has reported it done. Neither
//! report is stored, so the job starts over after a restart.

use super::{
    Multi, not_yet, oplog,
    repair::{all_records, records_of},
    state::{State, rows_between},
    writer::{Source, Work},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{IndexId, StorageId, TabletId},
        key, merge,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, RECORDS_STORAGE, retired::WrittenBefore},
    env::Env,
    error::{Error, Result},
    replication::multi::{
        AppliedSet,
        proto::{Entry, Run},
    },
    storage::lsm::{Latest, Lsm, View},
    tablet::raft::Service,
    txn::Broken,
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    sync::Arc,
};

/// A page ends at so many records, or bytes.
const PAGE_ROWS: usize = 512;
const PAGE_BYTES: usize = 1 << 20;

/// How far the job has come with the replicas of a core.
#[derive(Default)]
pub(super) struct Progress {
    /// The evicted replicas, and whether their writes are handed over.
    evicted: RefCell<BTreeMap<TabletId, bool>>,
    /// For each replica, a catalog whose retired storages have been searched.
    searched: RefCell<BTreeMap<TabletId, Arc<Catalog>>>,
}

impl Progress {
    pub fn is_evicted(&self, tablet: TabletId) -> bool {
        self.evicted.borrow().contains_key(&tablet)
    }

    pub fn forget(&self, tablet: TabletId) {
        self.evicted.borrow_mut().remove(&tablet);
        self.searched.borrow_mut().remove(&tablet);
    }
}

/// The job's access to the multi-leader replicas of a core.
#[derive(Clone, Copy)]
pub struct Salvage<'a>(pub(super) &'a Multi);

impl Salvage<'_> {
    fn progress(&self) -> &Progress {
        &self.0.host.salvage
    }

    /// Stops a replica that the topology no longer has, and tells whether its storage may be removed. True for other modes.
    pub fn evict(&self, tablet: TabletId) -> bool {
        let host = &self.0.host;
        let stored = host.raft.as_ref().and_then(|raft| raft.replica(tablet));
        // One that is out of service does not tell its mode.
        let is_multi = stored.as_ref().map_or_else(|| host.topology().is_multi(tablet), |stored| stored.is_private());
        if !is_multi || Broken::DiscardsEvictedReplicas.is_selected(host.broken) {
            return true;
        }
        self.0.stop(tablet);
        if let Some(stored) = stored {
            stored.is_readable.set(false);
            // No other replica can answer the job in its place, so damage must fail a read with XX001 and not with 57P03.
            stored.integrity.service.set(Service::Full);
        }
        *self.progress().evicted.borrow_mut().entry(tablet).or_default()
    }

    /// Whether an evicted replica is still here.
    pub fn has_evicted(&self) -> bool {
        !self.progress().evicted.borrow().is_empty()
    }

    /// The evicted replicas whose writes are not handed over yet.
    pub fn pending_evicted(&self) -> Vec<TabletId> {
        self.progress().evicted.borrow().iter().filter(|(_, is_done)| !**is_done).map(|(tablet, _)| *tablet).collect()
    }

    /// Lets an evicted replica be removed.
    pub fn note_handed_over(&self, tablet: TabletId) {
        self.progress().evicted.borrow_mut().entry(tablet).and_modify(|is_done| *is_done = true);
    }

    /// The running replicas that have not been searched by this version of the catalog.
    pub fn pending_search(&self, catalog: &Catalog) -> Vec<TabletId> {
        let searched = self.progress().searched.borrow();
        let is_due = |tablet: &TabletId| searched.get(tablet).is_none_or(|it| it.version() < catalog.version());
        self.0.replicas.borrow().keys().copied().filter(is_due).collect()
    }

    /// Lets a replica's rows of the storages that a catalog has retired be collected.
    pub fn note_searched(&self, tablet: TabletId, catalog: Arc<Catalog>) {
        self.progress().searched.borrow_mut().insert(tablet, catalog);
    }

    /// Whether a replica's late writes to a retired storage are saved. The search misses those of an evicted replica.
    pub fn is_searched(&self, tablet: TabletId, storage: StorageId) -> bool {
        !self.progress().is_evicted(tablet)
            && self.progress().searched.borrow().get(&tablet).is_some_and(|catalog| catalog.is_gone(storage))
    }

    /// A running replica's storage, once it has all writes that were admitted by an older catalog than the core's current one.
    pub async fn open(&self, tablet: TabletId) -> Result<StoredReplica> {
        let replica = self.0.replica(tablet).await?;
        // It changes nothing, and waits for the batch in flight.
        replica.queue.submit(Work::Receive(Vec::new(), Source::Pull)).await?;
        let (env, lsm) = (self.0.host.env.clone(), replica.transactions().lsm().clone());
        let state = Some(State::read(&lsm).await?);
        Ok(StoredReplica { env, lsm, state, is_evicted: false, has_gaps: Cell::new(false) })
    }

    /// An evicted replica's storage; `None` if it is too damaged to be opened.
    pub async fn open_evicted(&self, tablet: TabletId) -> Result<Option<StoredReplica>> {
        let Some(stored) = self.0.host.raft.as_ref().and_then(|raft| raft.replica(tablet)) else { return Ok(None) };
        // Until then its tree may lack the end of its log.
        let is_serving = self.0.storage.transactions(tablet).is_some();
        if !is_serving && (stored.transactions().is_some() || !stored.integrity.is_damaged()) {
            return Err(not_yet("the replica does not serve yet"));
        }
        let Some(lsm) = stored.lsm() else { return Ok(None) };
        let (env, state) = (self.0.host.env.clone(), unless_damaged(State::read(&lsm).await)?);
        Ok(Some(StoredReplica { env, lsm, state, is_evicted: true, has_gaps: Cell::new(!is_serving) }))
    }
}

fn is_damage(error: &Error) -> bool {
    error.state() == SqlState::DATA_CORRUPTED
}

fn unless_damaged<T>(read: Result<T>) -> Result<Option<T>> {
    read.map(Some).or_else(|error| if is_damage(&error) { Ok(None) } else { Err(error) })
}

/// The storage of a replica, for reading.
pub struct StoredReplica {
    env: Env,
    lsm: Lsm,
    /// `None` if it is damaged.
    state: Option<State>,
    is_evicted: bool,
    has_gaps: Cell<bool>,
}

impl StoredReplica {
    /// Whether the pages that were read may lack records whose keys are unknown.
    pub fn has_gaps(&self) -> bool {
        self.has_gaps.get()
    }

    /// The storages that it has keys of.
    pub async fn storages(&self) -> Result<Vec<StorageId>> {
        let (mut storages, mut next) = (Vec::new(), Some(RECORDS_STORAGE));
        while let Some(from) = next {
            let found = self.storage_from(from).await?;
            storages.extend(found);
            next = found.and_then(|storage| storage.0.checked_add(1)).map(StorageId);
            self.env.yield_if_needed().await;
        }
        Ok(storages)
    }

    async fn storage_from(&self, from: StorageId) -> Result<Option<StorageId>> {
        let storage_of = |key: &[u8]| key::split(key).map(|(storage, ..)| storage);
        let start = records_of(from).start.to_vec();
        let mut cursor = rows_between(&self.lsm, start.clone(), &[]);
        match cursor.next().await {
            Err(error) if self.is_evicted && is_damage(&error) => {
                let mut latest = self.latest(start, Timestamp::MIN);
                Ok(if latest.next().await? { storage_of(latest.key()) } else { None })
            }
            is_found => Ok(if is_found? { storage_of(cursor.key()) } else { None }),
        }
    }

    /// The operations that have left its op log.
    pub fn unlogged(&self) -> AppliedSet {
        self.state.as_ref().map(|state| state.applied.difference(&state.logged)).unwrap_or_default()
    }

    /// The records of the operations that are not among `known`, or all records if the op log has lost some of those. The replica
    /// must be evicted, so that its op log stands still. A record that the op log names is empty if it is damaged.
    pub fn records_beyond(&self, known: &AppliedSet) -> Pages<'_> {
        let selection = match self.state.as_ref().map(|state| (state.applied.difference(known), &state.logged)) {
            Some((missing, logged)) if logged.covers(&missing) => {
                Selection::Logged { runs: missing.runs().collect(), keys: Vec::new() }
            }
            _ => self.scan(all_records(), None),
        };
        Pages { replica: self, selection }
    }

    /// The records of a retired storage that have a write which the schema change may have preceded.
    pub fn late_records(&self, storage: StorageId, before: &WrittenBefore) -> Option<Pages<'_>> {
        let known = Vec::from_iter(before.operations.iter().map(|&(node, first, last)| Run { node, first, last }));
        // Without the state, `records_beyond` gives all records.
        let later = self.state.as_ref()?.applied.difference(&AppliedSet::from_runs(&known));
        let origins = before.stamps.iter().filter(|(node, _)| later.runs().any(|run| run.node == *node));
        let after = BTreeMap::from_iter(origins.map(|(node, stamp)| (node % Timestamp::NODES_MAX as u32, *stamp)));
        (!after.is_empty()).then(|| Pages { replica: self, selection: self.scan(records_of(storage), Some(after)) })
    }

    fn scan(&self, keys: Range<Bytes>, after: Option<BTreeMap<u32, Timestamp>>) -> Selection {
        // A record is committed after its stamps, so older SSTables need not be read.
        let since = after.iter().flat_map(BTreeMap::values).min().copied().unwrap_or(Timestamp::MIN);
        Selection::Scan { latest: self.latest(keys.start.to_vec(), since), end: keys.end, after }
    }

    fn latest(&self, from: Vec<u8>, since: Timestamp) -> Box<Latest> {
        let mut latest = Box::new(self.lsm.latest(from, since));
        if self.is_evicted {
            latest.skip_damage();
        }
        latest
    }
}

enum Selection {
    /// The records that these operations have written. `keys` are taken from the op log and not read yet.
    Logged {
        runs: Vec<Run>,
        keys: Vec<Bytes>,
    },
    /// The records before `end`; with `after`, those in which one of its nodes has a greater stamp.
    Scan {
        latest: Box<Latest>,
        end: Bytes,
        after: Option<BTreeMap<u32, Timestamp>>,
    },
    Done,
}

/// Some of a replica's records.
pub struct Pages<'a> {
    replica: &'a StoredReplica,
    selection: Selection,
}

impl Pages<'_> {
    /// The next page, in key order; `None` at the end.
    pub fn next(&mut self) -> Boxed<'_, Result<Option<Vec<Entry>>>> {
        boxed(async move {
            let (mut page, mut bytes) = (BTreeMap::new(), 0);
            while page.len() < PAGE_ROWS && bytes < PAGE_BYTES && !matches!(self.selection, Selection::Done) {
                if let Some(entry) = self.step().await? {
                    bytes += entry.bytes();
                    page.insert(entry.key.clone(), entry);
                }
                self.replica.env.yield_if_needed().await;
            }
            Ok((!page.is_empty()).then(|| page.into_values().collect()))
        })
    }

    /// Looks at one key, and returns its record if that is selected.
    async fn step(&mut self) -> Result<Option<Entry>> {
        let lsm = &self.replica.lsm;
        match &mut self.selection {
            Selection::Logged { runs, keys } => {
                if let Some(key) = keys.pop() {
                    let record = match unless_damaged(lsm.get(&View::at(Timestamp::MAX), &key).await)? {
                        Some(record) => record.map(|record| Bytes::copy_from_slice(&record)),
                        None => Some(Bytes::new()),
                    };
                    return Ok(record.map(|record| Entry { key, record }));
                }
                if let Some(run) = runs.pop() {
                    let Some((found, rest)) = unless_damaged(oplog::keys(lsm, run, PAGE_ROWS).await)? else {
                        self.selection = self.replica.scan(all_records(), None);
                        return Ok(None);
                    };
                    *keys = found;
                    runs.extend(rest);
                    return Ok(None);
                }
            }
            Selection::Scan { latest, end, after } => {
                let is_found = latest.next().await?;
                self.replica.has_gaps.update(|has_gaps| has_gaps || latest.has_skipped());
                if is_found && latest.key() < &end[..] {
                    let is_row = key::split(latest.key()).is_some_and(|(_, index, ..)| index == IndexId::PRIMARY);
                    let Some(record) = latest.value().filter(|_| is_row) else { return Ok(None) };
                    let is_after = |stamp: &Timestamp| {
                        after.as_ref().is_none_or(|after| after.get(&stamp.node()).is_some_and(|bound| stamp > bound))
                    };
                    let entry =
                        || Entry { key: Bytes::copy_from_slice(latest.key()), record: Bytes::copy_from_slice(record) };
                    return Ok(merge::context(record)?.stamps().iter().any(is_after).then(entry));
                }
            }
            Selection::Done => {}
        }
        self.selection = Selection::Done;
        Ok(None)
    }
}
