//! Saves the rows of a diverged replica to `system.divergent_ops`, after which the replica is replaced.
//!
//! It lists each row that the replica changed after its log forked, unless the table has that very row now. The rows are
//! upserted, so the job starts over after a failure or a restart. Hinted writes to multi-leader tables that come too
//! late go to the same table.

use super::{change_catalog, retry_after, running};
use crate::{
    base::{
        hash,
        ids::{DatabaseId, IndexId, TabletId},
        json::Json,
        key,
        limits::{KEY_BYTES_MAX, PARTITION_PAGE_BYTES, ROW_BYTES_MAX},
        merge,
        time::Timestamp,
        value::Value,
    },
    catalog::{Catalog, Table, key_text},
    coordinator::{
        Session, Startup,
        state::{
            connection::{Connection, UNIX_TO_2000_MICROS},
            shared::Core,
        },
    },
    error::{Error, Result},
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

const UPSERT: &str = "INSERT INTO system.divergent_ops (schema_name, table_name, node, epoch, key, data, written_at) \
    VALUES ($1, $2, $3, $4, $5, $6::text::jsonb, $7) ON CONFLICT (schema_name, table_name, node, epoch, key) \
    DO UPDATE SET data = excluded.data, written_at = excluded.written_at";

/// The replica's newest version of a row.
struct RowVersion {
    table: Arc<Table>,
    /// Where the row belongs now.
    tablet: TabletId,
    key: Vec<u8>,
    /// `None` if it was deleted.
    row: Option<Vec<u8>>,
    at: Timestamp,
}

pub(super) async fn run(core: Weak<Core>) {
    if let Some(running) = running(&core) {
        let core = core.clone();
        running.shard.kv().hints().save_late_with(Box::new(move |late| Box::pin(save_late(core.clone(), late))));
    }
    while let Some(core) = running(&core) {
        let Some(replicas) = core.shard.tablets().raft() else { return };
        let mut pause = super::POLL;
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

/// Returns the number of rows.
async fn save(core: &Rc<Core>, tree: &Transactions, divergence: Divergence) -> Result<usize> {
    // A table that the catalog lacks counts as dropped.
    core.shard.control().refresh_catalog().await?;
    let (catalog, mut saved) = (core.shard.catalog(), 0);
    let mut latest = tree.lsm().latest(Vec::new(), divergence.since);
    loop {
        let page = next_page(core, &catalog, (tree, &mut latest), divergence.since).await?;
        if page.is_empty() {
            return Ok(saved);
        }
        let snapshot = core.shard.begin_snapshot();
        let view = ReadView::at(core.shard.control().read_timestamp_for_latest(snapshot.timestamp()));
        let keys: Vec<_> = page.iter().map(|version| (version.tablet, version.key.clone())).collect();
        let mut memory = core.shard.scratch().budget().hold(0);
        let current = core.shard.kv().get_many(view, &keys, |bytes| memory.grow(bytes)).await?;
        let lost = page.iter().zip(current).filter(|(version, current)| version.row != *current);
        saved += save_rows(core, &catalog, divergence.epoch, lost.map(|(version, _)| version).collect()).await?;
    }
}

/// Saves hinted records under epoch 0. A late delete of a row that is gone has lost nothing.
async fn save_late(core: Weak<Core>, late: Vec<Entry>) -> Result<()> {
    let core = running(&core).ok_or_else(|| Error::internal("the node is stopping"))?;
    let (catalog, mut versions) = (core.shard.catalog(), Vec::new());
    for Entry { key, record } in late {
        let header = merge::header(&record)?;
        let table = key::split(&key).and_then(|(storage, ..)| catalog.table_of_storage(storage));
        if let (Some(table), Some(tablet), Some(row)) = (table, catalog.tablet_of_key(&key), header.row) {
            let (table, key, row) = (table.clone(), key.to_vec(), Some(row.to_vec()));
            versions.push(RowVersion { table, tablet, key, row, at: header.stamp });
        }
    }
    for page in versions.chunks(PAGE_ROWS_MAX) {
        save_rows(&core, &catalog, 0, page.iter().collect()).await?;
    }
    Ok(())
}

/// Returns the number of rows.
async fn save_rows(core: &Rc<Core>, catalog: &Catalog, epoch: u64, versions: Vec<&RowVersion>) -> Result<usize> {
    let mut by_database: BTreeMap<DatabaseId, Vec<Vec<Value>>> = BTreeMap::new();
    let node = core.shard.control().topology().name_of(core.shard.router().node());
    for version in versions {
        let Some(schema) = catalog.schema(version.table.schema) else { continue };
        let epoch = Value::Int8(i64::try_from(epoch).unwrap_or(i64::MAX));
        let names = [&schema.name, &version.table.name, &node].map(Value::text);
        let values = names.into_iter().chain([epoch]).chain(version.values(core.shard.env().wall_micros())?);
        by_database.entry(schema.database).or_default().push(values.collect());
    }
    let saved = by_database.values().map(Vec::len).sum();
    for (database, rows) in by_database {
        insert(core, database, rows).await?;
    }
    Ok(saved)
}

/// The next rows that were changed after a time; empty at the end.
async fn next_page(
    core: &Core,
    catalog: &Catalog,
    (tree, latest): (&Transactions, &mut Latest),
    since: Timestamp,
) -> Result<Vec<RowVersion>> {
    let (mut page, mut bytes, mut keys, ownership) = (Vec::new(), 0, 0usize, tree.ownership_now());
    while page.len() < PAGE_ROWS_MAX && bytes < PARTITION_PAGE_BYTES && latest.next().await? {
        keys += 1;
        if keys.is_multiple_of(KEYS_BETWEEN_YIELDS) {
            core.shard.env().yield_if_needed().await;
        }
        let split = key::split(latest.key()).filter(|_| latest.timestamp() > since);
        let Some((storage, IndexId::PRIMARY, ..)) = split else { continue };
        let place = catalog.table_of_storage(storage).zip(catalog.position_of_key(latest.key()));
        let Some((table, (keyspace, position))) = place else { continue };
        // What a partition move has copied here, or has deleted behind itself, is no write of a client.
        let period = ownership.as_ref().and_then(|ownership| ownership.current(keyspace.id));
        if period.is_none_or(|period| period.owned.contains(&position)) {
            let (key, row) = (latest.key().to_vec(), latest.value().map(<[u8]>::to_vec));
            bytes += key.len() + row.as_ref().map_or(0, Vec::len);
            let tablet = keyspace.tablet_at(&position);
            page.push(RowVersion { table: table.clone(), tablet, key, row, at: latest.timestamp() });
        }
    }
    Ok(page)
}

impl RowVersion {
    /// The columns `key`, `data` and `written_at`. Timestamps run ahead of the wall clock after the system tablet has changed
    /// its leader, so the time is capped.
    fn values(&self, now_micros: i64) -> Result<[Value; 3]> {
        let mut key = key_text::primary_key(&self.table, self.key.get(key::PREFIX_BYTES..).unwrap_or_default());
        if key.len() > KEY_TEXT_BYTES_MAX {
            key = format!("{}{:016x}", shortened(&key, KEY_TEXT_BYTES_MAX), hash::bytes(&self.key));
        }
        let data = self.row.as_deref().map(|row| row_json(&self.table, row)).transpose()?;
        let micros =
            i64::try_from(self.at.millis()).unwrap_or(0).saturating_mul(1000).min(now_micros) - UNIX_TO_2000_MICROS;
        Ok([Value::text(key), data.map_or(Value::Null, Value::text), Value::Timestamptz(micros)])
    }
}

fn shortened(text: &str, bytes: usize) -> String {
    format!("{}…", &text[..text.floor_char_boundary(bytes)])
}

/// A stored row as a JSON object. If that is too long for a row, its longest values are replaced by their beginnings.
fn row_json(table: &Table, row: &[u8]) -> Result<String> {
    let text_of = |json: &Json| {
        let mut text = String::new();
        json.write(&mut text);
        text
    };
    let mut members = json_members(table, row)?;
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
    let mut session = Session::new(Connection::open(
        core.clone(),
        &crate::coordinator::state::identity::Principal::trusted(),
        startup,
    )?);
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
