//! distdb through the ordinary calls of `Node`, from threads of the application. Every write is synced, whatever the workload says.

use super::{Engine, Session, Settings, distdb::Distdb};
use crate::{
    Result,
    client::Client,
    rows::{Key, Row},
    tally::Tally,
};
use distdb::node::Node;

/// With `ORDERED` the key-value table is partitioned by range, with one partition for each core, and otherwise by hash.
pub struct Library<const ORDERED: bool>(Distdb);

impl<const ORDERED: bool> Engine for Library<ORDERED> {
    fn open(settings: &Settings) -> Result<Self> {
        let engine = Distdb::open(settings)?;
        // The directory is opened again for each workload, with its rows.
        if ORDERED && engine.node().scan("", 1)?.is_empty() {
            engine.node().client()?.execute_script(&range_table(settings.cores))?;
        }
        Ok(Library(engine))
    }

    fn drive(&self, client: Client, _place: usize) -> Result<Tally> {
        let calls = Calls { node: self.0.node(), scan_rows: client.rows() };
        futures_lite::future::block_on(client.run(calls))
    }

    fn settle(&self) -> Result<()> {
        self.0.settle()
    }
}

/// `Node::order_keys` begins with one partition, which would have only one core's part of the cache. The keys are spread evenly.
fn range_table(cores: usize) -> String {
    let bounds: Vec<String> = (1..cores).map(|core| format!(r"'\x{:04x}'::bytea", (core << 16) / cores)).collect();
    let options =
        if bounds.is_empty() { String::new() } else { format!("WITH (bounds = ARRAY[{}])", bounds.join(", ")) };
    format!(
        "DROP TABLE kv.records; CREATE TABLE kv.records (partition_key bytea, clustering_key bytea, value bytea, \
         PRIMARY KEY (partition_key, clustering_key)) PARTITION BY RANGE (partition_key) {options}"
    )
}

struct Calls<'a> {
    node: &'a Node,
    scan_rows: usize,
}

impl Session for Calls<'_> {
    async fn get(&self, key: &Key, read: impl FnOnce(&[u8])) -> Result<()> {
        if let Some(value) = self.node.get(key)? {
            read(&value);
        }
        Ok(())
    }

    async fn get_many(&self, keys: &[Key], mut read: impl FnMut(&Key, &[u8])) -> Result<()> {
        for (key, value) in keys.iter().zip(self.node.get_many(keys)?) {
            value.iter().for_each(|value| read(key, value));
        }
        Ok(())
    }

    async fn write(&self, rows: &[Row]) -> Result<()> {
        Ok(self.node.batch(rows.iter().map(|row| (row.key, Some(&row.value))))?)
    }

    async fn scan(&self, from: &Key, mut visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
        for (key, value) in self.node.scan(from, self.scan_rows)? {
            if !visit(&key, &value) {
                break;
            }
        }
        Ok(())
    }
}
