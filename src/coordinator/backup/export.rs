//! Reads the catalog and every stored row at one snapshot, which it keeps open.
//!
//! The partition map is that of the snapshot. A tablet keeps the versions of rows that have moved away since, and any new leader
//! has them, so a page can be read again after every failure. Only a tablet that is removed loses the snapshot.
//!
//! Multi-leader tablets have no common clock, so their records are read as they are now, by the current partition map. They may
//! have values that sequences gave after the snapshot, so the sequences are read again after the last row.

use super::{
    encode_catalog,
    leaders::{Replicated, has_followers},
    merge::{Merge, PageRequest},
    put_row, snapshot_lost, unavailable,
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{IndexId, TableId},
        join::try_join_all,
        key::PREFIX_BYTES,
        modes::Quorum,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{self, Catalog, Keyspace, Sequence, SequenceValue, Table, past::PastCatalog},
    coordinator::execution::sequences::{value_at, value_for_backup},
    coordinator::state::cold_sort,
    error::{Error, Result},
    kv::{
        Kv, history,
        quorum::{Consistency, Quorums},
    },
    rpc::{
        calls::{ScanVersions, Version},
        past_catalog,
    },
    shard::Shard,
    txn::{ReadView, Snapshot, Span},
};
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, collections::BTreeSet, sync::Arc, time::Duration};

/// A page ends with the row that brings it to this size, or with the first read after this time.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_TIME: Duration = Duration::from_secs(2);
/// The fewest changes of the catalog that move a partition away and back, and leave its keyspace as it was.
const ROUND_TRIP_VERSIONS: u64 = 4;

/// The rows of a table, or the entries of one of its indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub table: TableId,
    pub index: IndexId,
    /// For people: `database.schema.name` of the table or index.
    pub name: String,
}

/// What a backup is asked to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportOptions {
    /// Leave out the rows of the tables that cannot be read, instead of failing.
    pub skips_unavailable: bool,
    /// Read this time of the retained history, in microseconds since the Unix epoch, instead of the present.
    pub as_of_micros: Option<i64>,
}

/// What a backup consists of.
#[derive(Clone, Debug)]
pub struct Contents {
    pub timestamp: Timestamp,
    /// The rows of the catalog, unless [`Export::final_catalog`] replaces them.
    pub catalog: Vec<u8>,
    pub parts: Vec<Part>,
    /// The tables of the catalog whose rows are left out.
    pub skipped: Vec<Part>,
}

/// The next rows of a part.
#[derive(Clone, Debug)]
pub struct ExportPage {
    /// Its place in [`Contents::parts`].
    pub part: usize,
    pub rows: Vec<u8>,
}

/// A backup that is being read.
pub struct Export {
    shard: Shard,
    /// The snapshot stays open for as long as its view is read.
    _snapshot: Snapshot,
    view: ReadView,
    is_past: bool,
    catalog: Catalog,
    parts: Vec<Part>,
    leaders: Vec<Replicated>,
    /// The part that is being read, its merge, and the rows that have left the merge but are in no page yet.
    part: usize,
    merge: Option<Merge>,
    rows: Vec<u8>,
    /// Multi-leader tables that may have acknowledged writes on replicas that were not reached.
    incomplete: BTreeSet<String>,
    final_catalog: Option<Vec<u8>>,
}

impl Export {
    /// Takes a snapshot that has every transaction which was acknowledged before the call.
    pub async fn begin(shard: &Shard) -> Result<(Export, Contents)> {
        Export::begin_with(shard, ExportOptions::default()).await
    }

    /// The same with options.
    pub fn begin_with(shard: &Shard, options: ExportOptions) -> Boxed<'_, Result<(Export, Contents)>> {
        boxed(async move {
            let (kv, router) = (shard.kv(), shard.router());
            // A new cluster stores its first catalog when that is first asked for.
            kv.control().refresh_catalog().await?;
            kv.catch_up().await?;
            let (snapshot, past) = match options.as_of_micros {
                Some(micros) => {
                    boxed(history::open(kv, micros)).await.map(|(past, snapshot)| (snapshot, Some(past)))?
                }
                None => {
                    let snapshot = shard.begin_snapshot();
                    kv.control().seals().seal(&snapshot).await?;
                    (snapshot, None)
                }
            };
            let timestamp = snapshot.timestamp();
            let (mut catalog, mut catalog_rows) = read_catalog(kv, timestamp).await?;
            let mut skipped = match &past {
                Some(past) => tables_without_history(kv, past, &options)?,
                None => BTreeSet::new(),
            };
            if options.skips_unavailable {
                let down = unavailable::tables(router, &catalog, &skipped).await;
                skipped.extend(down);
            } else {
                unavailable::check_none_lost(router, &catalog)?;
            }
            if catalog.has_application_sql() {
                unavailable::invalidate_references(&mut catalog, &skipped);
                catalog_rows = prepare_for_restore(shard, &mut catalog, past.is_some().then_some(timestamp)).await?;
            }
            let view = if past.is_some() { ReadView::of_past(timestamp) } else { ReadView::at(timestamp) };
            // From here on this core's catalog is not older than the snapshot's.
            kv.control().refresh_catalog().await?;
            let topology = router.topology();
            let tablets = unavailable::tablets_to_read(&catalog, &skipped);
            let unsealed = snapshot.unsealed().iter().copied().filter(|tablet| tablets.contains(tablet));
            kv.control().seals().seal_tablets(timestamp, unsealed).await?;
            let tablets = tablets.into_iter().filter(|tablet| has_followers(&topology, *tablet));
            let leaders = tablets.map(|tablet| Box::pin(Replicated::up_to(router, tablet, timestamp)));
            let leaders = try_join_all(leaders.collect()).await?;
            let (mut skipped, parts): (Vec<Part>, Vec<Part>) =
                parts_of(&catalog).into_iter().partition(|part| skipped.contains(&part.table));
            skipped.retain(|part| part.index == IndexId::PRIMARY);
            let contents = Contents { timestamp, catalog: catalog_rows, parts: parts.clone(), skipped };
            let (part, merge, rows, incomplete, final_catalog) = Default::default();
            let shard = shard.clone();
            Ok((
                Export {
                    shard,
                    _snapshot: snapshot,
                    view,
                    is_past: past.is_some(),
                    catalog,
                    parts,
                    leaders,
                    part,
                    merge,
                    rows,
                    incomplete,
                    final_catalog,
                },
                contents,
            ))
        })
    }

    /// The next page, which may be empty. `None` after the last, once the backup is known to be whole.
    ///
    /// A call that fails loses nothing and may be repeated, unless the error is 72000.
    pub fn next_page(&mut self) -> Boxed<'_, Result<Option<ExportPage>>> {
        boxed(async move {
            let Some(part) = self.parts.get(self.part) else {
                boxed(self.advance_sequences()).await?;
                return self.check_leaders().map(|()| None);
            };
            let mut merge = match self.merge.take() {
                Some(merge) => merge,
                None => {
                    let (table, keyspace) = placed_table(&self.catalog, part.table, part.index)
                        .ok_or_else(|| Error::internal("a table of a backup has no keyspace"))?;
                    Merge::new(table.clone(), part.index, keyspace.clone())
                }
            };
            let filled = self.fill_page(&mut merge).await;
            self.merge = Some(merge);
            filled?;
            let page = ExportPage { part: self.part, rows: std::mem::take(&mut self.rows) };
            self.part += usize::from(self.merge.take_if(|merge| merge.has_ended()).is_some());
            Ok(Some(page))
        })
    }

    /// Leaves out the parts of all other tables, before the first page. Pages then count only the remaining parts.
    pub fn keep_only(&mut self, tables: &BTreeSet<TableId>) {
        self.parts.retain(|part| tables.contains(&part.table));
    }

    /// The names of the multi-leader tables that were read without enough replicas to be sure of every acknowledged write.
    pub fn incomplete_tables(&self) -> Vec<String> {
        self.incomplete.iter().cloned().collect()
    }

    /// After the last page of a backup with multi-leader tables and sequences: the rows of the catalog to restore, whose sequences
    /// are beyond the rows of these tables too.
    pub fn final_catalog(&self) -> Option<&[u8]> {
        self.final_catalog.as_deref()
    }

    async fn advance_sequences(&mut self) -> Result<()> {
        let sequences = Vec::from_iter(self.catalog.sequences().cloned());
        if sequences.is_empty()
            || !self.parts.iter().filter_map(|it| self.catalog.table(it.table)).any(|it| it.is_multi())
        {
            return Ok(());
        }
        self.shard.kv().control().refresh_catalog().await?;
        let present = self.shard.kv().router().catalog();
        for saved in sequences {
            let Some(sequence) = present.sequence(saved.oid) else { continue };
            let (now, options) = (value_for_backup(&self.shard, sequence).await?, saved.options);
            // It may have been altered, or set back behind the rows of the snapshot.
            let now = SequenceValue { last_value: now.last_value.clamp(options.min, options.max), ..now };
            let initial = if options.cycle { now } else { options.further(saved.initial, now) };
            self.catalog.put_sequence(Sequence { initial, ..Sequence::clone(&saved) });
        }
        self.final_catalog = Some(encode_catalog(&self.catalog)?);
        Ok(())
    }

    async fn fill_page(&mut self, merge: &mut Merge) -> Result<()> {
        let env = self.shard.kv().router().env().clone();
        let until = env.now() + PAGE_TIME;
        while self.rows.len() < PAGE_BYTES && !merge.has_ended() {
            match merge.next() {
                Some((key, value)) => put_row(key.get(PREFIX_BYTES..).unwrap_or_default(), &value, &mut self.rows),
                None if env.now() >= until => break,
                None if merge.table.is_multi() => self.read_records(merge).await?,
                None => self.read_versions(merge).await?,
            }
            env.yield_if_needed().await;
        }
        Ok(())
    }

    async fn read_versions(&self, merge: &mut Merge) -> Result<()> {
        let requests = merge.requests();
        let reads = requests.iter().map(|request| Box::pin(self.read_at_snapshot(&merge.keyspace, request)));
        let pages = try_join_all(reads.collect()).await;
        if pages.is_err() && self.is_past {
            // The node may not have been missed yet when the backup began.
            history::check_reachable(self.shard.kv(), &merge.table, &merge.keyspace)?;
        }
        merge.supply(&requests, pages?);
        Ok(())
    }

    async fn read_at_snapshot(&self, keyspace: &Keyspace, request: &PageRequest) -> Result<(Vec<Version>, bool)> {
        let (router, &PageRequest { tablet, limit, .. }) = (self.shard.kv().router(), request);
        let (start, end) = (request.keys.start.clone(), request.keys.end.clone());
        let owned = Span { keyspace: keyspace.id, positions: keyspace.owned_by(tablet) };
        let check_exists = || match router.topology().is_removed(tablet) {
            true => Err(snapshot_lost(format!(
                "Tablet {tablet} was removed, because its tables were dropped or its node has left."
            ))),
            false => Ok(()),
        };
        check_exists()?;
        match router.call(tablet, ScanVersions { view: self.view, start, end, limit, owned }).await {
            Ok(page) => {
                let has_more = ScanVersions::may_have_more(&page, limit);
                Ok((page, has_more))
            }
            Err(error) if error.is_stale_snapshot() || error.state() == SqlState::SNAPSHOT_TOO_OLD => {
                Err(snapshot_lost(format!("Tablet {tablet} answers: {error}.")))
            }
            Err(error) => check_exists().and(Err(error)),
        }
    }

    /// Reads records of a multi-leader table. A replica leaves out rows by its own catalog, so the pages count only if no
    /// partition has moved while they were read.
    async fn read_records(&mut self, merge: &mut Merge) -> Result<()> {
        let before = self.shard.kv().router().catalog();
        let keyspace = unchanged_keyspace(&before, &merge.table)?;
        if *keyspace != merge.keyspace {
            merge.reroute(keyspace.clone());
        }
        let requests = merge.requests();
        let reads =
            requests.iter().map(|request| Box::pin(read_on_all_replicas(self.shard.kv(), &merge.table, request)));
        let pages = try_join_all(reads.collect()).await;
        self.shard.kv().control().refresh_catalog().await?;
        let after = self.shard.kv().router().catalog();
        if unchanged_keyspace(&after, &merge.table)? != keyspace
            || after.version() >= before.version() + ROUND_TRIP_VERSIONS
        {
            return Ok(());
        }
        let (pages, are_complete): (Vec<_>, Vec<bool>) = pages?.into_iter().unzip();
        if are_complete.contains(&false) {
            self.incomplete.extend(self.parts.get(self.part).map(|part| part.name.clone()));
        }
        merge.supply(&requests, pages);
        Ok(())
    }

    fn check_leaders(&self) -> Result<()> {
        let topology = self.shard.kv().router().topology();
        match self.leaders.iter().find(|leader| leader.has_lost_commits(&topology)) {
            Some(lost) => Err(snapshot_lost(format!("A failover of tablet {} has lost writes.", lost.tablet))),
            None => Ok(()),
        }
    }
}

/// The catalog at a snapshot, and its rows.
async fn read_catalog(kv: &Kv, snapshot: Timestamp) -> Result<(Catalog, Vec<u8>)> {
    let (rows, mut encoded) = (past_catalog::catalog_rows(kv.router(), snapshot).await?, Vec::new());
    rows.iter().for_each(|(key, value)| put_row(key, value, &mut encoded));
    Ok((catalog::from_rows(rows)?, encoded))
}

/// The tables whose rows of a past time are unknown. Fails for the first of them, unless they may be skipped.
fn tables_without_history(kv: &Kv, past: &PastCatalog, options: &ExportOptions) -> Result<BTreeSet<TableId>> {
    let (topology, mut found) = (kv.router().topology(), BTreeSet::new());
    for table in past.catalog.tables_to_back_up() {
        let checked = past.keyspaces_of(table).and_then(|keyspaces| {
            keyspaces.iter().try_for_each(|keyspace| {
                history::check_kept(&topology, past.time, table, keyspace)?;
                history::check_reachable(kv, table, keyspace)
            })
        });
        match checked {
            Ok(()) => {}
            Err(_) if options.skips_unavailable => found.extend([table.id]),
            Err(error) => return Err(error.with_hint("--skip-unavailable saves such tables without their rows.")),
        }
    }
    Ok(found)
}

/// Lets each sequence begin where it stands now, or stood at a `past` snapshot, which is beyond all of its values in the snapshot.
/// Gives the rows of that catalog.
async fn prepare_for_restore(shard: &Shard, catalog: &mut Catalog, past: Option<Timestamp>) -> Result<Vec<u8>> {
    for sequence in Vec::from_iter(catalog.sequences().cloned()) {
        let initial = match past {
            // Since then it may have been dropped or set back.
            Some(snapshot) => value_at(shard, &sequence, snapshot).await?,
            None => value_for_backup(shard, &sequence).await?,
        };
        // No counter has the new generation, wherever the backup is restored.
        let generation = sequence.generation.wrapping_add(1);
        catalog.put_sequence(Sequence { initial, generation, ..Sequence::clone(&sequence) });
    }
    encode_catalog(catalog)
}

/// Multi-leader tables come first, which keeps them close to the snapshot. Their replicas build indexes from the rows.
pub fn parts_of(catalog: &Catalog) -> Vec<Part> {
    let mut tables: Vec<&Arc<Table>> = catalog.tables_to_back_up().collect();
    cold_sort::by_key(&mut tables, |table| !table.is_multi());
    let mut parts = Vec::new();
    for table in tables {
        let schema = catalog.schema(table.schema);
        let database = catalog.databases().find(|database| schema.is_some_and(|it| it.database == database.id));
        let (database, schema) = (database.map_or("", |it| it.name.as_str()), schema.map_or("", |it| it.name.as_str()));
        let part = |index, name: &str| Part { table: table.id, index, name: format!("{database}.{schema}.{name}") };
        parts.push(part(IndexId::PRIMARY, &table.name));
        parts.extend(table.indexes.iter().filter(|_| !table.is_multi()).map(|index| part(index.id, &index.name)));
    }
    parts
}

fn placed_table(catalog: &Catalog, id: TableId, index: IndexId) -> Option<(&Arc<Table>, &Arc<Keyspace>)> {
    let table = catalog.table(id)?;
    Some((table, catalog.keyspace(table.keyspace_of(index))?))
}

/// The keyspace of a multi-leader table in a later catalog. After a schema change its records would not fit the backup's catalog.
fn unchanged_keyspace<'c>(catalog: &'c Catalog, table: &Table) -> Result<&'c Arc<Keyspace>> {
    let found = placed_table(catalog, table.id, IndexId::PRIMARY).filter(|(now, _)| now.version == table.version);
    found.map(|(_, keyspace)| keyspace).ok_or_else(|| {
        snapshot_lost(format!("The multi-leader table \"{}\" was altered, truncated or dropped.", table.name))
    })
}

/// A page from a replica that has pulled from all others within reach, which must be a read quorum. Also tells whether they
/// overlap every write quorum of the table.
async fn read_on_all_replicas(kv: &Kv, table: &Table, request: &PageRequest) -> Result<((Vec<Version>, bool), bool)> {
    let (replicas, options) = (kv.router().replicas_of(request.tablet), table.multi.clone().unwrap_or_default());
    let live = replicas.iter().filter(|seat| kv.router().is_reachable(**seat)).count();
    let read = live.max(options.read_quorum.of(replicas.len()));
    let write = if options.sloppy { 1 } else { options.write_quorum.of(replicas.len()) };
    let consistency = Consistency { read: Some(Quorum::Count(read as u8)), write: None, sloppy: Some(false) };
    let session = RefCell::default();
    let quorums = Quorums { kv, table, consistency, session: &session };
    let mut page = quorums.scan_page(request.tablet, request.keys.clone(), request.limit).await.map_err(|error| {
        // Its own hint is for sessions, which can ask for another quorum.
        error.with_hint("Start the missing nodes, and run the backup again.")
    })?;
    page.0.iter_mut().for_each(|((_, record), _)| crate::base::merge::remove_history(record));
    Ok((page, read + write > replicas.len()))
}
