//! distdb through the ordinary calls of `Node`, from threads of the application. Every write is synced, whatever the workload says.

use super::{Engine, Session, Settings, distdb::Distdb};
use crate::{
    Result,
    client::Client,
    rows::{Key, Row},
    tally::Tally,
};
use distdb::node::Node;

/// With `ORDERED` the key-value table is partitioned by range, and otherwise by hash.
pub struct Library<const ORDERED: bool>(Distdb);

impl<const ORDERED: bool> Engine for Library<ORDERED> {
    fn open(settings: &Settings) -> Result<Self> {
        let engine = Distdb::open(settings)?;
        if ORDERED {
            engine.node().order_keys()?;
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
