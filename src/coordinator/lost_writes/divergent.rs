//! Saves the rows of a diverged replica to `system.divergent_ops`, after which the replica is replaced.
//!
//! It lists each row that the replica changed after its log forked, unless the table has that very row now. The rows are
//! upserted, so the job starts over after a failure or a restart. Writes to multi-leader tables that come too late go to
//! the same table: hinted ones, and those that `salvage.rs` finds.

use crate::{
    base::{
        hash,
        ids::{DatabaseId, IndexId, StorageId, TabletId},
        json::Json,
        key,
        limits::{KEY_BYTES_MAX, PARTITION_PAGE_BYTES, ROW_BYTES_MAX},
        merge,
        time::Timestamp,
        types::Types,
        value::Value,
    },
    catalog::{Catalog, Table, key_text, retired::NamedTable},
    coordinator::{
        Session, Startup,
        jobs::{POLL, change_catalog, retry_after, running},
        state::{
            access::identity::Principal,
            connection::{Connection, UNIX_TO_2000_MICROS},
            shared::Core,
        },
    },
    error::{Error, Result},
    kv::retired_storage,
    replication::multi::proto::Entry,
    sql::record::json_members,
    storage::lsm::Latest,
    tablet::leader::{Appointee, Divergence},
    txn::{ReadView, Transactions},
};
use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
    sync::Arc,
};

/// Rows that are saved in one transaction.
const PAGE_ROWS_MAX: usize = 512;
/// Keys between two chances for other tasks.
const KEYS_BETWEEN_YIELDS: usize = 64;
/// Longer texts are cut, so that they fit into a key and a row.
const KEY_TEXT_BYTES_MAX: usize = KEY_BYTES_MAX / 2;
const DATA_BYTES_MAX: usize = ROW_BYTES_MAX / 2;

/// The `epoch` and `data` of a row that stands for writes which could not be read.
const UNREADABLE_EPOCH: i64 = -1;
const UNREADABLE_DATA: &str = "\"unreadable: the replica was damaged\"";

const UPSERT: &str = "INSERT INTO system.divergent_ops (schema_name, table_name, node, epoch, key, data, written_at) \
    VALUES ($1, $2, $3, $4, $5, $6::text::jsonb, $7) ON CONFLICT (schema_name, table_name, node, epoch, key) \
    DO UPDATE SET data = excluded.data, written_at = excluded.written_at";

/// The replica's newest version of a row.
struct RowVersion {
    table: Arc<NamedTable>,
    /// Where the row belongs now; `None` if its storage is retired.
    tablet: Option<TabletId>,
    epoch: u64,
    key: Vec<u8>,
    /// `None` if it was deleted.
    row: Option<Vec<u8>>,
    at: Timestamp,
}

pub(super) async fn run(core: Weak<Core>) {
    if let Some(running) = running(&core) {
        let core = core.clone();
        running.shard.kv().hints().save_late_with(Box::new(move |late| Box::pin(save_hinted(core.clone(), late))));
    }
    while let Some(core) = running(&core) {
        let Some(replicas) = core.shard.tablets().raft() else { return };
        let mut pause = POLL;
        for replica in Appointee::all(replicas) {
            let Some(divergence) = replica.divergence().filter(|divergence| !divergence.is_saved) else { continue };
            let Some(tree) = replica.settled_tree() else { continue };
            match save(&core, &tree, divergence).await {
                Ok(rows) => {
                    tracing::warn!(tablet = %replica.tablet(), rows, "lost rows are saved in system.divergent_ops");
                    replica.note_saved(divergence);
                }
                Err(error) => pause = retry_after(&core, &error),
            }
        }
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(pause).await;
    }
}

/// Finds the tables of storages, current or retired, for keys in ascending order.
struct Tables<'a> {
    core: &'a Core,
    catalog: &'a Catalog,
    last: Option<(StorageId, Option<Arc<NamedTable>>)>,
    /// See `RetiredStorage::was_copied`.
    was_last_copied: bool,
}

impl<'a> Tables<'a> {
    fn new(core: &'a Core, catalog: &'a Catalog) -> Tables<'a> {
        Tables { core, catalog, last: None, was_last_copied: false }
    }

    async fn of(&mut self, storage: StorageId) -> Result<Option<Arc<NamedTable>>> {
        if self.last.as_ref().is_none_or(|(last, _)| *last != storage) {
            let retired = match self.catalog.is_gone(storage) {
                true => retired_storage(self.core.shard.kv(), storage).await?,
                false => None,
            };
            self.was_last_copied = retired.as_ref().is_some_and(|retired| retired.was_copied(self.catalog));
            let current = || self.catalog.table_of_storage(storage).and_then(|table| self.catalog.named(table));
            let table = retired.map(|retired| retired.table).or_else(current);
            self.last = Some((storage, table.map(Arc::new)));
        }
        Ok(self.last.as_ref().and_then(|(_, table)| table.clone()))
    }
}

/// Returns the number of rows.
async fn save(core: &Rc<Core>, tree: &Transactions, divergence: Divergence) -> Result<usize> {
    core.shard.control().refresh_catalog().await?;
    let (catalog, mut saved) = (core.shard.catalog(), 0);
    let mut tables = Tables::new(core, &catalog);
    let mut latest = tree.lsm().latest(Vec::new(), divergence.since);
    loop {
        let page = next_page(&mut tables, (tree, &mut latest), divergence).await?;
        if page.is_empty() {
            return Ok(saved);
        }
        let snapshot = core.shard.begin_snapshot();
        let view = ReadView::at(core.shard.control().read_timestamp_for_latest(snapshot.timestamp()));
        let keys: Vec<_> = page.iter().filter_map(|version| Some((version.tablet?, version.key.clone()))).collect();
        let mut memory = core.shard.scratch().budget().hold(0);
        let mut current = core.shard.kv().get_many(view, &keys, |bytes| memory.grow(bytes)).await?.into_iter();
        let is_lost =
            |version: &&RowVersion| version.tablet.is_none() || current.next().is_none_or(|row| version.row != row);
        let lost: Vec<&RowVersion> = page.iter().filter(is_lost).collect();
        saved += save_rows(core, lost).await?;
    }
}

async fn save_hinted(core: Weak<Core>, late: Vec<Entry>) -> Result<()> {
    let core = running(&core).ok_or_else(|| Error::internal("the node is stopping"))?;
    save_records(&core, late).await.map(drop)
}

/// Saves records of multi-leader tables, and returns the number of rows. A record's siblings are numbered in the column `epoch`.
/// A late delete has lost nothing, unless a change of replication has copied its row.
pub(in crate::coordinator) async fn save_records(core: &Rc<Core>, records: Vec<Entry>) -> Result<usize> {
    let (catalog, mut versions, mut saved) = (core.shard.catalog(), Vec::new(), 0);
    let mut tables = Tables::new(core, &catalog);
    for Entry { key, record } in records {
        let Some((storage, ..)) = key::split(&key) else { continue };
        let Some(table) = tables.of(storage).await? else { continue };
        let header = merge::header(&record)?;
        if header.row.is_none() && tables.was_last_copied {
            let (table, key) = (table.clone(), key.to_vec());
            versions.push(RowVersion { table, tablet: None, epoch: 0, key, row: None, at: header.stamp });
        }
        for (epoch, sibling) in (0..).zip(merge::versions(&record)?) {
            let (table, key, row) = (table.clone(), key.to_vec(), Some(sibling.row.to_vec()));
            versions.push(RowVersion { table, tablet: None, epoch, key, row, at: sibling.stamp });
        }
    }
    for page in versions.chunks(PAGE_ROWS_MAX) {
        saved += save_rows(core, page.iter().collect()).await?;
    }
    Ok(saved)
}

/// Lists the user keys that a damaged replica of a tablet cannot read. `None` stands for unknown keys of a storage. Returns the
/// number of rows.
pub(super) async fn save_unreadable(
    core: &Rc<Core>,
    tablet: TabletId,
    keys: Vec<(StorageId, Option<Vec<u8>>)>,
) -> Result<usize> {
    let (catalog, mut rows) = (core.shard.catalog(), Vec::new());
    let mut tables = Tables::new(core, &catalog);
    for (storage, key) in keys {
        let Some(table) = tables.of(storage).await? else { continue };
        let key = match key {
            Some(key) => listed_key(&table, &key),
            None => format!("(unknown keys of tablet {tablet})"),
        };
        let now = Value::Timestamptz(core.shard.env().wall_micros() - UNIX_TO_2000_MICROS);
        rows.push((table, [Value::Int8(UNREADABLE_EPOCH), Value::text(key), Value::text(UNREADABLE_DATA), now]));
    }
    list(core, rows).await
}

/// Returns the number of rows.
async fn save_rows(core: &Rc<Core>, versions: Vec<&RowVersion>) -> Result<usize> {
    let now = core.shard.env().wall_micros();
    let rows = versions.into_iter().map(|version| Ok((version.table.clone(), version.values(now)?)));
    list(core, rows.collect::<Result<_>>()?).await
}

/// Saves rows that are given by their table and the columns from `epoch` on, and returns their number.
async fn list(core: &Rc<Core>, rows: Vec<(Arc<NamedTable>, [Value; 4])>) -> Result<usize> {
    let mut by_database: BTreeMap<DatabaseId, Vec<Vec<Value>>> = BTreeMap::new();
    let node = core.shard.control().topology().name_of(core.shard.router().node());
    for (table, values) in rows {
        let NamedTable { database, schema, table, .. } = &*table;
        let names = [schema, &table.name, &node].map(Value::text);
        by_database.entry(*database).or_default().push(names.into_iter().chain(values).collect());
    }
    let saved = by_database.values().map(Vec::len).sum();
    for (database, rows) in by_database {
        insert(core, database, rows).await?;
    }
    Ok(saved)
}

/// The next rows that were changed after the fork; empty at the end.
async fn next_page(
    tables: &mut Tables<'_>,
    (tree, latest): (&Transactions, &mut Latest),
    Divergence { epoch, since, .. }: Divergence,
) -> Result<Vec<RowVersion>> {
    let (mut page, mut bytes, mut keys, ownership) = (Vec::new(), 0, 0usize, tree.ownership_now());
    while page.len() < PAGE_ROWS_MAX && bytes < PARTITION_PAGE_BYTES && latest.next().await? {
        keys += 1;
        if keys.is_multiple_of(KEYS_BETWEEN_YIELDS) {
            tables.core.shard.env().yield_if_needed().await;
        }
        let split = key::split(latest.key()).filter(|_| latest.timestamp() > since);
        let Some((storage, IndexId::PRIMARY, ..)) = split else { continue };
        let Some(table) = tables.of(storage).await? else { continue };
        let place = tables.catalog.position_of_key(latest.key());
        // What a partition move has copied here, or has deleted behind itself, is no write of a client.
        let is_owned = place.as_ref().is_none_or(|(keyspace, position)| {
            let period = ownership.as_ref().and_then(|ownership| ownership.current(keyspace.id));
            period.is_none_or(|period| period.owned.contains(position))
        });
        if is_owned {
            let (key, row) = (latest.key().to_vec(), latest.value().map(<[u8]>::to_vec));
            bytes += key.len() + row.as_ref().map_or(0, Vec::len);
            let tablet = place.map(|(keyspace, position)| keyspace.tablet_at(&position));
            page.push(RowVersion { table, tablet, epoch, key, row, at: latest.timestamp() });
        }
    }
    Ok(page)
}

impl RowVersion {
    /// The columns `epoch`, `key`, `data` and `written_at`. Timestamps run ahead of the wall clock after the system tablet has changed
    /// its leader, so the time is capped.
    fn values(&self, now_micros: i64) -> Result<[Value; 4]> {
        let (table, types) = (&self.table.table, &Types::new(self.table.clone()));
        let (epoch, key) = (i64::try_from(self.epoch).unwrap_or(i64::MAX), listed_key(&self.table, &self.key));
        let data = self.row.as_deref().map(|row| row_json(table, row, types)).transpose()?;
        let micros =
            i64::try_from(self.at.millis()).unwrap_or(0).saturating_mul(1000).min(now_micros) - UNIX_TO_2000_MICROS;
        Ok([Value::Int8(epoch), Value::text(key), data.map_or(Value::Null, Value::text), Value::Timestamptz(micros)])
    }
}

/// The column `key` for a user key.
fn listed_key(named: &Arc<NamedTable>, key: &[u8]) -> String {
    let (table, types) = (&named.table, &Types::new(named.clone()));
    let text = key_text::primary_key(table, key.get(key::PREFIX_BYTES..).unwrap_or_default(), types);
    match text.len() > KEY_TEXT_BYTES_MAX {
        true => format!("{}{:016x}", shortened(&text, KEY_TEXT_BYTES_MAX), hash::bytes(key)),
        false => text,
    }
}

fn shortened(text: &str, bytes: usize) -> String {
    format!("{}…", &text[..text.floor_char_boundary(bytes)])
}

/// A stored row as a JSON object. If that is too long for a row, its longest values are replaced by their beginnings.
fn row_json(table: &Table, row: &[u8], types: &Types) -> Result<String> {
    let text_of = |json: &Json| {
        let mut text = String::new();
        json.write(&mut text);
        text
    };
    let mut members = json_members(table, row, types)?;
    if members.iter().map(|(_, value)| text_of(value).len()).sum::<usize>() > DATA_BYTES_MAX {
        // Escaping may double a text.
        let share = DATA_BYTES_MAX / 2 / members.len();
        for (_, value) in &mut members {
            let text = text_of(value);
            if text.len() > share {
                *value = Json::String(shortened(&text, share));
            }
        }
    }
    Ok(text_of(&Json::object(members)))
}

async fn insert(core: &Rc<Core>, database: DatabaseId, rows: Vec<Vec<Value>>) -> Result<()> {
    let catalog = core.shard.catalog();
    let Some(name) = catalog.databases().find(|it| it.id == database).map(|it| it.name.clone()) else { return Ok(()) };
    if catalog.divergent_ops(database).is_none() {
        let create = |catalog: &mut Catalog| match catalog.database(&name) {
            Some(_) => Ok(catalog.add_divergent_ops(database)),
            None => Err(Error::internal("the database was dropped")),
        };
        change_catalog(core, create).await?;
    }
    let parameters = vec![("lock_timeout".into(), "10s".into())];
    let startup = Startup { user: "distdb".into(), database: name, parameters, ..Startup::default() };
    let mut session = Session::new(Connection::open(core.clone(), &Principal::trusted(), startup)?);
    let inserting = async {
        session.prepare("upsert", UPSERT, &[]).await?;
        for row in rows {
            session.bind("", "upsert", row).await?;
            session.start_portal("").await?;
        }
        session.end_batch().await
    };
    let inserted = inserting.await;
    if let Err(error) = &inserted {
        session.fail(error).await;
    }
    inserted
}
