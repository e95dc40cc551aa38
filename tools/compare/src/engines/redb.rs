//! redb: one writer at a time, and a transaction for each write. What need not be on the device it keeps in memory until a
//! commit that must be, so one in so many is.

use super::{Engine, Session, Settings};
use crate::{
    Result,
    client::Client,
    rows::{KEY_BYTES, Key, Row},
    tally::Tally,
    workload::Durability,
};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use std::sync::atomic::{AtomicU64, Ordering};

const ROWS: TableDefinition<&[u8; KEY_BYTES], &[u8]> = TableDefinition::new("rows");
/// Rows between two commits that wait for the device when none has to.
const ROWS_UNSYNCED_MAX: u64 = 10_000;

pub struct Redb {
    database: Database,
    synced: bool,
    written: AtomicU64,
}

impl Engine for Redb {
    fn open(settings: &Settings) -> Result<Redb> {
        let mut builder = Database::builder();
        let database = builder.set_cache_size(settings.cache_bytes).create(settings.folder.join("rows.redb"))?;
        let synced = settings.durability == Durability::Synced;
        let redb = Redb { database, synced, written: AtomicU64::new(0) };
        redb.commit(&[], true)?;
        Ok(redb)
    }

    fn drive(&self, client: Client, _place: usize) -> Result<Tally> {
        futures_lite::future::block_on(client.run(self))
    }

    fn settle(&self) -> Result<()> {
        self.commit(&[], true)
    }
}

impl Redb {
    fn commit(&self, rows: &[Row], synced: bool) -> Result<()> {
        let mut writing = self.database.begin_write()?;
        writing.set_durability(if synced { redb::Durability::Immediate } else { redb::Durability::None })?;
        let mut table = writing.open_table(ROWS)?;
        for row in rows {
            table.insert(&row.key, row.value.as_slice())?;
        }
        drop(table);
        Ok(writing.commit()?)
    }
}

impl Session for &Redb {
    async fn get(&self, key: &Key, read: impl FnOnce(&[u8])) -> Result<()> {
        if let Some(value) = self.database.begin_read()?.open_table(ROWS)?.get(key)? {
            read(value.value());
        }
        Ok(())
    }

    async fn write(&self, rows: &[Row]) -> Result<()> {
        let before = self.written.fetch_add(rows.len() as u64, Ordering::Relaxed);
        let is_due = before % ROWS_UNSYNCED_MAX + rows.len() as u64 >= ROWS_UNSYNCED_MAX;
        self.commit(rows, self.synced || is_due)
    }

    async fn scan(&self, from: &Key, mut visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
        for row in self.database.begin_read()?.open_table(ROWS)?.range(from..)? {
            let (key, value) = row?;
            if !visit(key.value(), value.value()) {
                break;
            }
        }
        Ok(())
    }
}
