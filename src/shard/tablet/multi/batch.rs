//! The changes of one commit, while the writer computes them.
//!
//! Invariant: a mutation or operation that fails leaves nothing in the batch.

use super::{
    index::{self, Indexes},
    losers::{self, LostWrite},
    not_yet,
    oplog::Appender,
    order,
    read::check_table,
    replica::{Layout, Replica},
    state::{State, tombstone_key},
    unavailable,
    writer::{Outcome, Source},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, StorageId},
        key,
        merge::{self, Cell, Change, Mutation},
        modes::Conflict,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, RECORDS_STORAGE},
    error::{Error, Result},
    replication::multi::{
        AppliedSet,
        proto::{Delta, Entry, MergeRequest, MutateRequest, Operation},
    },
    storage::lsm::View,
    txn::{Broken, Changes, UnlockedWriter},
};
use bytes::Bytes;
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// The most bytes of new records in an operation on several rows. A small change can rewrite a large record.
const OPERATION_BYTES_MAX: usize = 16 << 20;

/// A key's record before the batch and after it.
struct Row {
    stored: Option<Bytes>,
    new: Option<Bytes>,
    /// In a draft, the writes that have lost conflicts in it.
    lost: Vec<LostWrite>,
}

/// The new records of one job, before they enter the batch.
type Draft = BTreeMap<Bytes, Row>;

/// The records that a commit writes or removes, ascending by key.
pub(super) type Written = Vec<(Bytes, Option<Bytes>)>;

/// A batch that is ready to be committed.
pub(super) struct Staged<'a> {
    pub writer: UnlockedWriter<'a>,
    pub written: Written,
    pub changes: Changes,
    pub state: State,
    pub indexes: Indexes,
    pub losers: u64,
}

/// The records, index entries and replica state that one commit will write.
pub(super) struct Batch<'a> {
    pub replica: &'a Rc<Replica>,
    pub writer: UnlockedWriter<'a>,
    pub layout: Rc<Layout>,
    pub catalog: Arc<Catalog>,
    pub state: State,
    /// The indexes whose progress changes.
    pub indexes: Indexes,
    /// Changes of other keys than those of records.
    pub changes: Changes,
    rows: Draft,
    /// The records of the commit before, which the LSM tree may not have yet.
    syncing: Written,
    log: Appender,
    latest: View,
    bytes: usize,
    losers: u64,
}

/// The storage of a row's user key.
pub(super) fn storage_of(key: &[u8]) -> Result<StorageId> {
    match key::split(key) {
        Some((storage, IndexId::PRIMARY, ..)) if storage >= RECORDS_STORAGE => Ok(storage),
        _ => Err(Error::internal("a record's key is not that of a row")),
    }
}

/// Whether a change removes only what its origin has seen.
fn removes_seen(change: &Change) -> bool {
    let removes = |cell: &Cell| matches!(cell, Cell::Elements { remove, .. } if !remove.is_empty());
    match change {
        Change::Update { cells, .. } => cells.iter().any(removes),
        change => matches!(change, Change::Clear),
    }
}

impl<'a> Batch<'a> {
    pub fn new(replica: &'a Rc<Replica>, writer: UnlockedWriter<'a>) -> Batch<'a> {
        let (layout, catalog, state) =
            (replica.layout(), replica.transactions().catalog(), replica.state.borrow().clone());
        let (indexes, changes, rows, log) = Default::default();
        Batch {
            replica,
            writer,
            layout,
            catalog,
            state,
            indexes,
            changes,
            rows,
            syncing: Written::new(),
            log,
            latest: View::at(Timestamp::MAX),
            bytes: 0,
            losers: 0,
        }
    }

    /// Builds on a commit that is being synced. The batch must not be finished before that commit is published.
    pub fn after(self, state: State, syncing: Written) -> Batch<'a> {
        let is_ignored = Broken::IgnoresSyncingRecords.is_selected(self.replica.host.broken);
        Batch { state, syncing: if is_ignored { Written::new() } else { syncing }, ..self }
    }

    /// Whether the catalog and the topology are still those that it checks its jobs against.
    pub fn is_current(&self) -> bool {
        Rc::ptr_eq(&self.layout, &self.replica.layout())
            && Arc::ptr_eq(&self.catalog, &self.replica.transactions().catalog())
    }

    /// About the bytes that it writes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The purge mark of a storage. Fails if the replica has indexes of it that this catalog could not maintain.
    fn admit(&self, storage: StorageId) -> Result<Timestamp> {
        self.replica.indexes.borrow().check_known(&self.catalog, storage)?;
        if self.catalog.table_of_storage(storage).is_some_and(|table| !table.is_multi()) {
            return Err(Error::internal("a record was sent to a table that is not multi-leader"));
        }
        Ok(self.replica.purge_mark(&self.catalog, storage, self.state.mark))
    }

    /// The stamp up to which a write that no replica has waited for could undo a purged delete. Unlike the purge mark, it also
    /// holds during and after a move of rows.
    fn late_bound(&self, storage: StorageId) -> Timestamp {
        let table = self.catalog.table_of_storage(storage);
        let purged = table.map_or(self.state.mark, |table| self.state.purged(table.keyspace));
        self.replica.delayed(&self.catalog, storage, purged)
    }

    /// A key's row in a draft, with its current record. A tombstone up to `mark` counts as none.
    async fn row<'d>(&self, draft: &'d mut Draft, key: &Bytes, mark: Timestamp) -> Result<&'d mut Row> {
        let mut row = match (draft.remove(key), self.rows.get(key)) {
            (Some(row), _) => row,
            (None, Some(row)) => Row { stored: row.stored.clone(), new: row.new.clone(), lost: Vec::new() },
            (None, None) => {
                self.replica.env().yield_if_needed().await;
                let lsm = self.replica.transactions().lsm();
                let stored = match self.syncing.binary_search_by(|(own, _)| own.cmp(key)) {
                    Ok(position) => self.syncing[position].1.clone(),
                    Err(_) => lsm.get(&self.latest, key).await?.map(|record| Bytes::copy_from_slice(&record)),
                };
                Row { new: stored.clone(), stored, lost: Vec::new() }
            }
        };
        row.new.take_if(|record| merge::is_purgeable(record, mark));
        Ok(draft.entry(key.clone()).or_insert(row))
    }

    /// Merges a record into a draft, and tells whether that changes it. `None`: it was dropped, since it is no later than `oldest`
    /// and the key has no record. All operations up to a purge mark are here, so its row must have been deleted since.
    async fn merge_entry(
        &self,
        draft: &mut Draft,
        entry: &Entry,
        mark: Timestamp,
        oldest: Timestamp,
    ) -> Result<Option<bool>> {
        let (latest, row) = (merge::latest_stamp(&entry.record)?, self.row(draft, &entry.key, mark).await?);
        let merged = match &row.new {
            Some(old) => merge::merge(old, &entry.record)?.map(Bytes::from),
            None if latest <= oldest => return Ok(None),
            None => Some(entry.record.clone()),
        };
        if let (Some(old), Some(new)) = (&row.new, &merged) {
            row.lost.extend(losers::of_replaced(self, &entry.key, old, new));
        }
        self.replica.host.sequencer.observe(latest);
        Ok(Some(merged.map(|merged| row.new = Some(merged)).is_some()))
    }

    /// The same for a record of an evicted replica. The row enters the draft only if it changes.
    async fn merge_salvaged(
        &self,
        draft: &mut Draft,
        entry: &Entry,
        mark: Timestamp,
        oldest: Timestamp,
    ) -> Result<Option<bool>> {
        let mut own = Draft::new();
        let before = self.row(&mut own, &entry.key, mark).await?.new.clone();
        let was_live = before.as_deref().map(merge::header).transpose()?.is_some_and(|header| header.row.is_some());
        let merged = self.merge_entry(&mut own, entry, mark, oldest).await?;
        if merged != Some(true) {
            return Ok(merged);
        }
        if let Some(before) = &before
            && merge::latest_stamp(&entry.record)? <= oldest
            && merge::may_be_reinserted(before, &entry.record)?
        {
            return Ok(None);
        }
        let row = self.row(&mut own, &entry.key, Timestamp::MIN).await?;
        if let Some(record) = row.new.clone().filter(|record| was_live && merge::is_purgeable(record, Timestamp::MAX)) {
            // Stability has not waited for the evicted replica, so with its old stamp the tombstone could be purged before the
            // peers have it.
            let delete = match merge::header(&record)?.conflict {
                Conflict::Lww => Change::Delete,
                Conflict::Vector => Change::DeleteVersions(merge::context(&record)?),
                Conflict::Crdt => Change::Clear,
            };
            let mut renewed = delete.apply(Some(&record), self.replica.transactions().draw())?;
            losers::add_history(self, &mut renewed, Some(&record[..]), None);
            self.replica.host.sequencer.observe(merge::latest_stamp(&renewed)?);
            row.new = Some(renewed.into());
        }
        draft.append(&mut own);
        Ok(merged)
    }

    /// Whether a record that no replica has waited for violates a constraint. None of them had it when that was validated.
    fn is_forbidden(&self, storage: StorageId, record: &[u8]) -> Result<bool> {
        let host = &self.replica.host;
        let table =
            self.catalog.table_of_storage(storage).filter(|_| !Broken::TrustsLateWrites.is_selected(host.broken));
        table.map_or(Ok(false), |table| Ok(!host.rules.allows(&self.catalog, table, record)?))
    }

    /// The write of such a record if it loses a conflict here. It has no origin that could count it.
    async fn late_loser(&self, entry: &Entry, mark: Timestamp) -> Result<Option<LostWrite>> {
        let current = self.row(&mut Draft::new(), &entry.key, mark).await?.new.take();
        Ok(current.and_then(|current| losers::of_conflict(self, &entry.key, &entry.record, &current)))
    }

    /// Whether another replica's stored record or this one's is damaged.
    async fn is_contradicted(&self, entry: &Entry, mark: Timestamp) -> Result<bool> {
        let own = self.row(&mut Draft::new(), &entry.key, mark).await?.new.take();
        Ok(own.is_some_and(|own| merge::contradicts(&own, &entry.record)))
    }

    fn note_losers(&mut self, all: Vec<LostWrite>) {
        for lost in all {
            self.bytes += lost.row.len();
            self.losers += 1;
            losers::note(self, &lost);
        }
    }

    fn take(&mut self, draft: Draft) {
        for (key, mut row) in draft {
            self.note_losers(std::mem::take(&mut row.lost));
            self.bytes += key.len() + row.new.as_ref().map_or(0, Bytes::len);
            self.rows.insert(key, row);
        }
    }

    /// Removes the record of a key, with its entry in the queue of tombstones.
    pub async fn purge(&mut self, key: &Bytes, mark: Timestamp) -> Result<bool> {
        let mut draft = Draft::new();
        let is_purged = self.row(&mut draft, key, mark).await.map(|row| row.stored.is_some() && row.new.is_none())?;
        self.take(draft);
        Ok(is_purged)
    }

    /// Removes a stored record that belongs to another tablet.
    pub fn remove(&mut self, key: &[u8], record: &[u8]) {
        self.rows.insert(
            Bytes::copy_from_slice(key),
            Row { stored: Some(Bytes::copy_from_slice(record)), new: None, lost: Vec::new() },
        );
    }

    /// Whether a record that arrives is to be dropped: its table is gone, or its row has moved away.
    fn is_obsolete(&self, storage: StorageId, key: &[u8]) -> bool {
        self.catalog.is_gone(storage) || self.state.fences.is_stray(&self.catalog, self.replica.tablet.id, key)
    }

    fn check_may_originate(&self) -> Result<()> {
        // A replica that is being added may have a predecessor on its node, whose writes it must have first.
        match self.replica.is_ready() && !self.state.is_retired && self.layout.is_established(self.replica.name) {
            true => Ok(()),
            false => Err(not_yet("the replica is being moved")),
        }
    }

    /// Makes a draft the replica's next operation.
    fn originate(&mut self, draft: Draft, stamp: Timestamp, mark: Timestamp) -> Operation {
        let entry = |(key, row): (&Bytes, &Row)| Some(Entry { key: key.clone(), record: row.new.clone()? });
        let id = self.state.applied.next_of(self.replica.name);
        let (entries, deltas) = (draft.iter().filter_map(entry).collect(), Vec::new());
        let operation = Operation { id: Some(id), stamp: stamp.0, mark: mark.0, entries, deltas };
        self.take(draft);
        self.note_applied(&operation);
        operation
    }

    /// The stamp of an operation that passes on existing records. With a clock that is far ahead, the peers would hold them back.
    fn stamp_of_merge(&self, draft: &Draft) -> Result<Timestamp> {
        let (host, mut records) = (&self.replica.host, draft.values().filter_map(|row| row.new.as_deref()));
        if !host.is_ahead_of_wall() {
            return Ok(host.sequencer.last());
        }
        records.try_fold(Timestamp::MIN, |latest, record| Ok(latest.max(merge::latest_stamp(record)?)))
    }

    fn note_applied(&mut self, operation: &Operation) {
        let id = operation.id.unwrap_or_default();
        self.bytes += size_of::<Operation>();
        self.state.applied.insert(id);
        if Broken::DropsGaps.is_selected(self.replica.host.broken) {
            self.state.applied.union(&AppliedSet::up_to(&[id]));
        }
        if !self.layout.peers.is_empty() {
            self.log.append(&mut self.state, operation);
        }
    }

    pub async fn mutate(&mut self, request: &MutateRequest) -> Result<Outcome> {
        self.check_may_originate()?;
        let (tablet, mutations) = (&self.replica.tablet, merge::decode_mutations(&request.mutations)?);
        // The caller has read the rows from another replica, and this one may lack them.
        if !self.replica.is_readable() && mutations.iter().any(|mutation| removes_seen(&mutation.change)) {
            return Err(unavailable("the replica is catching up with the others"));
        }
        let storage = storage_of(mutations.first().map_or(&[], |first| first.key.as_slice()))?;
        check_table(&self.catalog, request.table, request.version, storage)?;
        let keys = mutations.iter().map(|mutation| mutation.key.as_slice());
        let keys = keys.chain(request.seen.iter().map(|entry| &*entry.key));
        if !keys.clone().all(|key| storage_of(key).is_ok_and(|own| own == storage)) {
            return Err(Error::internal("an operation has keys of several tables"));
        }
        keys.clone().try_for_each(|key| self.state.fences.check_key(&self.catalog, tablet.id, storage, key))?;
        self.writer.admit(keys).await.map_err(|failure| tablet.error(failure))?;
        order::check_not_ahead(self.replica, &self.layout.peers)?;
        if mutations.iter().any(|mutation| mutation.change.is_stamped()) {
            self.replica.host.follow_wall()?;
        }
        let contexts = mutations.iter().filter_map(|mutation| Some(mutation.change.context()?.latest()));
        self.follow(contexts.fold(Timestamp(request.after), Timestamp::max))?;
        let (mark, mut draft, mut records) = (self.admit(storage)?, Draft::new(), Vec::with_capacity(mutations.len()));
        // A lone replica has all that was read, and keeps no tombstone that would stop a row from coming back.
        for entry in request.seen.iter().filter(|entry| !entry.record.is_empty() && !self.layout.peers.is_empty()) {
            self.merge_entry(&mut draft, entry, mark, mark).await?;
        }
        let (has_several, mut bytes) = (mutations.len() > 1, 0);
        for Mutation { key, change } in mutations {
            let key = Bytes::from(key);
            let row = self.row(&mut draft, &key, mark).await?;
            let stamp = self.replica.transactions().draw();
            let mut record = change.apply_as(row.new.as_deref(), stamp, request.is_restore)?;
            if Broken::AppliesTwice.is_selected(self.replica.host.broken)
                && self.replica.env().random_u64().is_multiple_of(64)
            {
                record = change.apply(Some(&record), self.replica.transactions().draw())?;
            }
            if change.is_blind() {
                losers::add_history(self, &mut record, row.new.as_deref(), Some(request));
            }
            self.replica.host.sequencer.observe(merge::latest_stamp(&record)?);
            bytes += record.len();
            if has_several && bytes > OPERATION_BYTES_MAX {
                let message = format!("one write would change more than {} MiB of rows", OPERATION_BYTES_MAX >> 20);
                let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message);
                return Err(error.with_hint("Change fewer rows in each statement."));
            }
            let visible = merge::header(&record)?.row;
            let fits = self.writer.check_row(&key, visible).map_err(|failure| tablet.error(failure));
            match fits.and_then(|()| index::check_row(self, storage, &key, visible)) {
                // A merge may have made a record too long, and its backup must still be restored.
                Err(error) if !change.is_stamped() && error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => {}
                checked => checked?,
            }
            records.push(row.new.insert(record.into()).clone());
        }
        let deltas = self.deltas(&draft).await;
        let operation = Operation { deltas, ..self.originate(draft, self.replica.host.sequencer.last(), mark) };
        Ok(Outcome { operations: vec![operation], records, ..Outcome::default() })
    }

    /// The deltas of the long CRDT records of a draft that has not entered the batch yet.
    async fn deltas(&self, draft: &Draft) -> Vec<Delta> {
        let mut deltas = Vec::new();
        if self.layout.peers.is_empty() {
            return deltas;
        }
        for (entry, (key, row)) in (0..).zip(draft.iter().filter(|(_, row)| row.new.is_some())) {
            let old = self.rows.get(key).map_or(&row.stored, |earlier| &earlier.new);
            let (Some(old), Some(new)) = (old, &row.new) else { continue };
            if let Some(changes) = merge::delta(old, new) {
                deltas.push(Delta {
                    entry,
                    changes: changes.into(),
                    digest: Bytes::copy_from_slice(&merge::digest(new)),
                });
            }
            self.replica.env().yield_if_needed().await;
        }
        deltas
    }

    /// Fills in the records that came as deltas. False unless each is its origin's record byte for byte: so whatever was lost,
    /// reordered, deleted or purged before, a delta has the effect of the whole record or none.
    async fn rebuild(&self, operation: &mut Operation) -> Result<bool> {
        let is_trusted = Broken::TrustsDeltas.is_selected(self.replica.host.broken);
        for delta in &operation.deltas {
            let Some(entry) = operation.entries.get_mut(delta.entry as usize) else { return Ok(false) };
            let own = self.row(&mut Draft::new(), &entry.key, Timestamp::MIN).await?.new.take();
            match own.and_then(|own| merge::rebuild(&own, &delta.changes)) {
                Some(record) if is_trusted || merge::digest(&record)[..] == delta.digest[..] => {
                    entry.record = record.into()
                }
                _ => return Ok(false),
            }
            self.replica.env().yield_if_needed().await;
        }
        Ok(true)
    }

    /// Moves the clock up to a stamp that a client has seen.
    fn follow(&self, stamp: Timestamp) -> Result<()> {
        if self.replica.is_ahead(stamp) {
            let error = unavailable("the session token or context is ahead of this replica's clock");
            return Err(error.with_hint(
                "Check the clocks of all nodes: they must be within a minute of each other. RESET distdb.session drops the token.",
            ));
        }
        self.replica.host.sequencer.observe(stamp);
        Ok(())
    }

    /// Applies those of the operations that are new here.
    pub async fn receive(&mut self, operations: &mut [Operation], source: Source) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        for (position, operation) in operations.iter_mut().enumerate() {
            let id = operation.id.ok_or_else(|| Error::internal("an operation has no id"))?;
            if self.state.applied.contains(id) {
                continue;
            }
            // An operation on a dropped table changes no record, so the clock need not reach its stamp.
            let is_ahead = self.replica.is_ahead(Timestamp(operation.stamp));
            let is_dropped = |entry: &Entry| storage_of(&entry.key).is_ok_and(|storage| self.catalog.is_gone(storage));
            if is_ahead && !operation.entries.iter().all(is_dropped) {
                self.replica.held_back.update(|count| count + 1);
                self.replica.host.held_back_at.set(Some(self.replica.env().now()));
                continue;
            }
            // The sender sees the gap in the summary, and pushes the whole records.
            if !operation.deltas.is_empty() && !boxed(self.rebuild(operation)).await? {
                continue;
            }
            // Stability has not waited for a hint whose origin was removed.
            let is_orphan = source == Source::Hint && self.layout.peer(id.origin()).is_none();
            let mut draft = Draft::new();
            for entry in &operation.entries {
                let storage = storage_of(&entry.key)?;
                // The substitute sends an orphan's records again, and lists those that are refused then.
                let is_refused = is_orphan && self.is_forbidden(storage, &entry.record)?;
                if !is_refused && !self.is_obsolete(storage, &entry.key) {
                    let own = self.admit(storage)?;
                    let oldest = if is_orphan { own } else { Timestamp::MIN };
                    self.merge_entry(&mut draft, entry, own.max(Timestamp(operation.mark)), oldest).await?;
                }
            }
            if !is_ahead {
                self.replica.host.sequencer.observe(Timestamp(operation.stamp));
            }
            self.take(draft);
            self.note_applied(operation);
            outcome.changed += 1;
            outcome.received.push(position);
        }
        Ok(outcome)
    }

    /// Merges records that belong to no operation. Their sender had all deletes up to `complete`.
    pub async fn merge(&mut self, request: &MergeRequest, complete: Timestamp) -> Result<Outcome> {
        let (entries, is_operation, fences) = (&request.entries, request.is_operation, &self.state.fences);
        if is_operation {
            self.check_may_originate()?;
            entries.iter().try_for_each(|Entry { key, .. }| match request.token {
                0 => fences.check_key(&self.catalog, self.replica.tablet.id, storage_of(key)?, key),
                token => fences.check_token(&self.catalog, storage_of(key)?, token),
            })?;
        }
        let keys = entries.iter().map(|entry| &*entry.key);
        self.writer.admit(keys).await.map_err(|failure| self.replica.tablet.error(failure))?;
        let (mut outcome, mut draft, mut lost) = (Outcome::default(), Draft::new(), Vec::new());
        for (position, entry) in (0..).zip(entries).filter(|(_, entry)| !entry.record.is_empty()) {
            let storage = storage_of(&entry.key)?;
            if !self.is_obsolete(storage, &entry.key) {
                // Skipping it would not do: after a repair, the replica counts the peer's operations as applied.
                if self.replica.is_ahead(merge::latest_stamp(&entry.record)?) {
                    return Err(unavailable("a record is more than a minute ahead of this replica's clock"));
                }
                // The caller saves it like one that comes too late.
                if is_operation && request.token == 0 && self.is_forbidden(storage, &entry.record)? {
                    outcome.too_old.push(position);
                    continue;
                }
                let mark = self.admit(storage)?;
                if (!is_operation || request.is_salvaged) && self.is_contradicted(entry, mark).await? {
                    tracing::warn!(tablet = %self.replica.tablet.id, "a replica has a damaged row; run distdb verify");
                    continue;
                }
                let oldest = match is_operation && request.token == 0 {
                    true => self.late_bound(storage),
                    // The row was not deleted, whatever its stamp: it is a late write that the sender has merged.
                    false if complete >= mark => Timestamp::MIN,
                    false => mark,
                };
                let merged = match request.is_salvaged {
                    true => self.merge_salvaged(&mut draft, entry, mark, oldest).await?,
                    false => self.merge_entry(&mut draft, entry, mark, oldest).await?,
                };
                match merged {
                    Some(false) if is_operation && request.token == 0 => {
                        lost.extend(self.late_loser(entry, mark).await?)
                    }
                    Some(has_changed) => outcome.changed += u32::from(has_changed),
                    None => outcome.too_old.push(position),
                }
            } else if is_operation && request.token == 0 && self.catalog.is_gone(storage) {
                // No replica has the write, so the sender must list it.
                outcome.too_old.push(position);
            }
        }
        self.note_losers(lost);
        if is_operation && !(request.is_salvaged && draft.is_empty()) {
            let stamp = self.stamp_of_merge(&draft)?;
            outcome.operations.push(self.originate(draft, stamp, Timestamp::MIN));
        } else {
            self.take(draft);
        }
        Ok(outcome)
    }

    /// Derives the index entries and the queue of tombstones from the records. `None` if nothing changes.
    pub async fn finish(mut self) -> Result<Option<Staged<'a>>> {
        // No other replica can ever have a single node's rows, so it needs no tombstones.
        let keeps_tombstones = self.replica.host.raft.is_some();
        let mut written = Written::with_capacity(self.rows.len());
        for (key, Row { stored, new, .. }) in std::mem::take(&mut self.rows) {
            let new = new.filter(|record| keeps_tombstones || !merge::is_purgeable(record, Timestamp::MAX));
            if new == stored {
                continue;
            }
            let storage = storage_of(&key)?;
            let (before, after) =
                (stored.as_deref().map(merge::header).transpose()?, new.as_deref().map(merge::header).transpose()?);
            let tombstone = |header: Option<merge::Header>| header.filter(|it| it.row.is_none()).map(|it| it.stamp);
            for (stamp, step) in [(tombstone(before), -1), (tombstone(after), 1)] {
                if let Some(stamp) = stamp.filter(|_| tombstone(before) != tombstone(after)) {
                    self.changes.push((tombstone_key(storage, stamp, &key), (step > 0).then(|| key.to_vec())));
                    self.state.count_tombstone(storage, step);
                }
            }
            index::update(&mut self, storage, &key, [before.and_then(|it| it.row), after.and_then(|it| it.row)])?;
            self.changes.push((key.to_vec(), new.as_ref().map(|record| record.to_vec())));
            written.push((key, new));
            self.replica.env().yield_if_needed().await;
        }
        let Batch { replica, writer, mut changes, state, indexes, log, losers, .. } = self;
        changes.extend(log.into_rows().chain(indexes.rows()));
        if changes.is_empty() && state == *replica.state.borrow() {
            return Ok(None);
        }
        changes.push(state.to_row());
        Ok(Some(Staged { writer, written, changes, state, indexes, losers }))
    }
}
