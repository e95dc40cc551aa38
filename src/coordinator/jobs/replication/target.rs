//! Writes pages of a table into its replacement, and converts between rows and multi-leader records.
//!
//! Invariant: a write that is repeated, or that arrives after a later one, does no harm. Records are merged, and a commit fails if
//! one of its keys was written after it was made, or if a later runner has resumed the copy.
//!
//! Records that are made of rows get their stamps from a counter, not from a clock. It begins with a stamp of the first runner, and
//! each later runner reserves a higher range. So all stamps name one node, and in every conflict mode a later record replaces an
//! earlier one, whatever the clocks say and however late a former runner's writes arrive.

use super::{copy::outdated, definition::refused};
use crate::{
    base::{
        ids::{KeyspaceId, TableId, TabletId},
        join::join_all,
        key,
        limits::LOAD_PACK_BYTES,
        merge::{self, Change, Mutation, VersionVector},
        modes::{Conflict, Quorum},
        position::Intervals,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Keyspace, Table},
    coordinator::state::shared::Core,
    error::{Error, Result},
    kv::{
        followers::await_followers,
        quorum::{Consistency, Quorums},
    },
    rpc::calls::{self, CommitResult},
    sql::modify::Layout,
    txn::{ReadView, TableUse},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The stamps that a runner reserves: those of so many milliseconds, which are enough for a million pages.
const RESERVED_MILLIS: u64 = 250;

/// A user key of the replacement with its value; `None` deletes it.
type Entry = (Vec<u8>, Option<Vec<u8>>);

/// A table and its replacement, as an attempt has found them.
pub(super) struct Target {
    pub table: Arc<Table>,
    /// That of the rows, and then those of the indexes.
    old_keyspaces: Vec<Arc<Keyspace>>,
    pub hidden: Arc<Table>,
    /// The epochs in which leader-follower tablets were first read or written. A later leader may lack some of those rows.
    pub epochs: RefCell<BTreeMap<TabletId, u64>>,
    /// A later rebuild may have taken rows from the table or from the replacement.
    last_rebuild: Option<Timestamp>,
    /// The stamp for the next page, and the end of the reserved ones.
    stamp: Cell<Timestamp>,
    pub stamps_end: Timestamp,
}

impl Target {
    pub fn new(core: &Core, catalog: &Catalog, table: Arc<Table>, hidden: TableId, stamp: Timestamp) -> Result<Target> {
        let ids = std::iter::once(table.keyspace).chain(BTreeSet::from_iter(table.keyspaces().skip(1)));
        Ok(Target {
            old_keyspaces: ids.map(|id| catalog.keyspace(id).cloned().ok_or_else(outdated)).collect::<Result<_>>()?,
            table,
            hidden: catalog.table(hidden).cloned().ok_or_else(outdated)?,
            epochs: RefCell::default(),
            last_rebuild: last_rebuild(core),
            stamp: Cell::new(stamp),
            stamps_end: Timestamp(stamp.0 + Timestamp::from_millis(RESERVED_MILLIS).0),
        })
    }

    /// The keyspace of the table's rows.
    pub fn old_keyspace(&self) -> &Keyspace {
        &self.old_keyspaces[0]
    }

    /// Where the table's rows and index entries are.
    pub fn old_spans(&self) -> impl Iterator<Item = (KeyspaceId, TabletId, &Intervals)> {
        self.old_keyspaces.iter().flat_map(|it| it.tablets().map(move |(tablet, positions)| (it.id, tablet, positions)))
    }

    /// A hash of what must stay the same between a checkpoint and its use. A single node may have grown into a cluster meanwhile.
    pub fn fingerprint(&self, core: &Core) -> Result<[u8; 16]> {
        let (table, tablets) = (&self.table, Vec::from_iter(self.old_keyspaces.iter().flat_map(|it| it.tablets())));
        let is_cluster = core.shard.router().network().is_some();
        let parts = (table.storage, &table.columns, &table.indexes, tablets, self.last_rebuild, is_cluster);
        serde_json::to_vec(&parts).map(|bytes| merge::digest(&bytes)).map_err(|it| Error::internal(it.to_string()))
    }

    /// False once the copy must be resumed in order to reserve further stamps.
    pub fn has_stamps(&self) -> bool {
        self.stamp.get() < self.stamps_end
    }

    /// Precedes the use of a tablet, and tells whether it has followers.
    pub fn note_epoch(&self, core: &Core, tablet: TabletId) -> bool {
        let Some(epoch) = core.shard.control().topology().leadership(tablet).map(|it| it.epoch) else { return false };
        self.epochs.borrow_mut().entry(tablet).or_insert(epoch);
        true
    }

    /// The table's current descriptor. Fails if the copied rows may not fit it, or the job has ended.
    pub fn check_current<'c>(&self, core: &Core, catalog: &'c Catalog) -> Result<&'c Arc<Table>> {
        let (old, new) = (&self.table, catalog.table(self.table.id).ok_or_else(outdated)?);
        let topology = core.shard.control().topology();
        let is_same_epoch =
            |(id, epoch): (&TabletId, &u64)| topology.leadership(*id).is_none_or(|it| it.epoch == *epoch);
        let has_stayed =
            |old: &Arc<Keyspace>| catalog.keyspace(old.id).is_some_and(|now| now.tablets().eq(old.tablets()));
        let is_current = !core.stopping.get()
            && (old.storage, &old.columns, &old.indexes) == (new.storage, &new.columns, &new.indexes)
            && new.salting().is_none()
            && catalog.table(self.hidden.id).is_some_and(|hidden| hidden.version == self.hidden.version)
            && last_rebuild(core) == self.last_rebuild
            && self.old_keyspaces.iter().all(has_stayed)
            && self.epochs.borrow().iter().all(is_same_epoch);
        if is_current { Ok(new) } else { Err(outdated()) }
    }

    /// Returns when a page is durable: on all replicas of multi-leader tablets, and on the followers in sync.
    pub async fn write(&self, core: &Core, page: &[Write]) -> Result<()> {
        let catalog = core.shard.catalog();
        let table = self.check_current(core, &catalog)?;
        let keyspace = catalog.keyspace(self.hidden.keyspace).filter(|_| self.has_stamps()).ok_or_else(outdated)?;
        let stamp = self.stamp.get();
        if !page.is_empty() {
            self.stamp.set(Timestamp(stamp.0 + Timestamp::STEP));
        }
        let mut by_tablet = BTreeMap::<TabletId, Vec<Entry>>::new();
        for write in page {
            let (_, index, _, columns) =
                key::split(&write.key).ok_or_else(|| Error::internal("a key has no prefix"))?;
            let keyspace = catalog.keyspace(self.hidden.keyspace_of(index)).ok_or_else(outdated)?;
            let position =
                keyspace.partitioner().position(self.hidden.partition_key_of(index, columns).ok_or_else(outdated)?);
            let key = [&key::prefix(self.hidden.storage, index, position.bucket())[..], columns].concat();
            let value = self.convert(core, table, write.value(), stamp)?;
            by_tablet.entry(keyspace.tablet_at(&position)).or_default().push((key, value));
            core.shard.env().yield_if_needed().await;
        }
        // A single node keeps no tombstones, so a merge would mix a deleted row with its successor. There, records are overwritten.
        if self.hidden.is_multi() && core.shard.router().network().is_some() {
            return self.merge(core, table, by_tablet.into_values().flatten()).await;
        }
        let commits =
            by_tablet.iter().map(|(tablet, entries)| Box::pin(self.overwrite(core, keyspace, *tablet, entries)));
        let outcomes = join_all(commits.collect()).await;
        outcomes.into_iter().collect()
    }

    fn convert(&self, core: &Core, current: &Table, value: Option<&[u8]>, stamp: Timestamp) -> Result<Option<Vec<u8>>> {
        match (self.table.is_multi(), self.hidden.conflict(), value) {
            (true, None, Some(record)) => row_of(core, current, record),
            (false, Some(conflict), row) if row.is_some() || core.shard.router().network().is_some() => {
                self.change_to(conflict, row)?.apply(None, stamp).map(Some)
            }
            _ => Ok(value.map(<[u8]>::to_vec)),
        }
    }

    fn change_to(&self, conflict: Conflict, row: Option<&[u8]>) -> Result<Change> {
        Ok(match (conflict, row) {
            (Conflict::Lww, Some(row)) => Change::Put(row.to_vec()),
            (Conflict::Lww, None) => Change::Delete,
            (Conflict::Vector, Some(row)) => {
                Change::PutVersion { row: row.to_vec(), context: VersionVector::default() }
            }
            (Conflict::Vector, None) => Change::DeleteVersions(VersionVector::default()),
            (Conflict::Crdt, Some(row)) => Change::Update {
                version: self.table.version,
                cells: self.hidden.row_values(row)?.iter().map(merge::Cell::set).collect(),
            },
            (Conflict::Crdt, None) => Change::Clear,
        })
    }

    /// All replicas must take the records, for the reasons that a restore has (`backup/restore.rs`).
    async fn merge(&self, core: &Core, current: &Table, entries: impl Iterator<Item = Entry>) -> Result<()> {
        let mutations =
            Vec::from_iter(entries.filter_map(|(key, record)| Some(Mutation { key, change: Change::Merge(record?) })));
        // With the table's own id and version, replicas refuse a call that is delayed until after the switch.
        let (id, name, version) = (current.id, current.name.clone(), current.version);
        let table = Table { id, name, version, ..Table::clone(&self.hidden) };
        let consistency = Consistency { write: Some(Quorum::All), read: None, sloppy: Some(false) };
        let session = RefCell::default();
        let quorums = Quorums { kv: core.shard.kv(), table: &table, consistency, session: &session };
        quorums.write(mutations, false).await.map(drop)
    }

    /// Commits entries in one tablet. The rows of a multi-leader table come without index entries, which are derived here.
    async fn overwrite(&self, core: &Core, keyspace: &Keyspace, tablet: TabletId, mut entries: &[Entry]) -> Result<()> {
        let (router, layout) = (core.shard.router(), Layout::new(&self.hidden, keyspace));
        let derives_entries = self.table.is_multi() && !self.hidden.indexes.is_empty();
        while !entries.is_empty() {
            let view = ReadView::at(router.call(tablet, calls::LatestTimestamp { key: None }).await?);
            let keys = entries.iter().map(|(key, _)| key.clone());
            let old_rows = match derives_entries {
                true => router.call(tablet, calls::GetMany { view, keys: keys.collect() }).await?,
                false => vec![None; entries.len()],
            };
            let (mut writes, mut bytes, mut taken) = (BTreeMap::new(), 0, 0);
            for ((key, new), old) in entries.iter().zip(&old_rows) {
                let mut add = |key: Vec<u8>, kind: WriteKind| {
                    bytes += key.len();
                    writes.insert(key, kind);
                };
                if let Some(old) = old {
                    layout
                        .index_entries(key, &self.hidden.row_values(old)?, |entry, _| add(entry, WriteKind::Delete))?;
                }
                if let Some(new) = new.as_ref().filter(|_| derives_entries) {
                    layout.index_entries(key, &self.hidden.row_values(new)?, &mut add)?;
                }
                add(key.clone(), new.clone().map_or(WriteKind::Delete, WriteKind::Put));
                (bytes, taken) = (bytes + new.as_ref().map_or(0, Vec::len), taken + 1);
                if bytes >= LOAD_PACK_BYTES {
                    break;
                }
                core.shard.env().yield_if_needed().await;
            }
            self.commit(core, tablet, view, writes.into_iter().map(|(key, kind)| Write { key, kind }).collect())
                .await?;
            entries = &entries[taken..];
        }
        Ok(())
    }

    async fn commit(&self, core: &Core, tablet: TabletId, view: ReadView, writes: Vec<Write>) -> Result<()> {
        let (router, sent) = (core.shard.router(), self.note_epoch(core, tablet).then(|| writes.clone()));
        let tables = vec![TableUse::of(&self.hidden)].into();
        let committed = router.call(tablet, calls::CommitOne { snapshot: view.snapshot, writes, tables }).await?;
        let CommitResult::Committed(at) = committed else { return Err(outdated()) };
        let Some(sent) = sent else { return Ok(()) };
        // A leader that was deposed before the noted epoch may have taken them.
        await_followers(router, tablet).await?;
        let keys = Vec::from_iter(sent.iter().map(|write| (tablet, write.key.clone())));
        let stored = core.shard.kv().get_many(ReadView::at(at), &keys, |_| Ok(())).await?;
        let is_stored = stored.iter().zip(&sent).all(|(value, write)| value.as_deref() == write.value());
        if is_stored { Ok(()) } else { Err(outdated()) }
    }
}

/// The last time at which any tablet was rebuilt from a source that may have lacked rows.
fn last_rebuild(core: &Core) -> Option<Timestamp> {
    core.shard.control().topology().tablets.values().filter_map(|tablet| tablet.incomplete_before).max()
}

/// The row of a multi-leader record, with its computed columns. Fails if a table of another mode could not have it.
fn row_of(core: &Core, table: &Table, record: &[u8]) -> Result<Option<Vec<u8>>> {
    if merge::versions(record)?.len() > 1 {
        return Err(refused(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, table, "a row has siblings")
            .with_hint("Find such rows with WHERE _siblings > 1, and UPDATE each with its _context."));
    }
    let Some(row) = merge::header(record)?.row else { return Ok(None) };
    let (multi, catalog) = (core.shard.tablets().multi(), core.shard.catalog());
    let row = multi.complete(&catalog, table, row)?.into_owned();
    let violates = |state: SqlState, reason: &str| {
        refused(state, table, reason).with_hint("Update or delete the rows that `distdb verify` lists.")
    };
    if let Some(column) = table.forbidden_null(&row)? {
        return Err(violates(
            SqlState::NOT_NULL_VIOLATION,
            &format!("column \"{}\" contains null values", column.name),
        ));
    }
    if let Some(rules) = multi.rules(&catalog, table)? {
        rules.check_stored(&row).map_err(|error| violates(error.state(), error.message()))?;
    }
    Ok(Some(row))
}
