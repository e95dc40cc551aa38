//! distdb as a library: a node without doors in this process, and calls on the core that owns the key.
//!
//! Its key-value namespace is split by hash, so a scan goes through the rows of one partition, in key order.

use super::{Engine, Session, Settings};
use crate::{
    Result,
    client::Client,
    rows::{Key, Row},
    tally::Tally,
    workload::Durability,
};
use distdb::{base::ids::ShardId, config::NodeConfig, node::Node, shard::Shard};

pub struct Distdb {
    node: Node,
    durability: Durability,
}

impl Distdb {
    pub fn node(&self) -> &Node {
        &self.node
    }
}

impl Engine for Distdb {
    fn open(settings: &Settings) -> Result<Distdb> {
        let config = NodeConfig {
            cores: settings.cores,
            memory_bytes: settings.node_bytes,
            ..NodeConfig::embedded(&settings.folder)
        };
        Ok(Distdb { node: Node::start(config)?, durability: settings.durability })
    }

    fn places(&self) -> usize {
        self.node.shards().into()
    }

    fn place_of(&self, key: &Key) -> usize {
        self.node.owner_of(key).0.into()
    }

    fn drive(&self, client: Client, place: usize) -> Result<Tally> {
        let durability = self.durability;
        self.node.run_on(ShardId(place as u16), move |coordinator| async move {
            client.run(Own { shard: coordinator.shard().clone(), durability }).await
        })?
    }

    fn settle(&self) -> Result<()> {
        for shard in 0..self.node.shards() {
            self.node.run_on(ShardId(shard), |coordinator| async move {
                let tree = coordinator.shard().transactions().lsm().clone();
                tree.flush().await?;
                tree.settle().await
            })??;
        }
        Ok(())
    }
}

/// A core, for a client that runs on it.
struct Own {
    shard: Shard,
    durability: Durability,
}

impl Session for Own {
    async fn get(&self, key: &Key, read: impl FnOnce(&[u8])) -> Result<()> {
        self.shard.local_get_with(key, read).await?;
        Ok(())
    }

    async fn write(&self, rows: &[Row]) -> Result<()> {
        let changes = rows.iter().map(|row| (&row.key[..], Some(&row.value[..])));
        match self.durability {
            Durability::Logged => self.shard.local_batch_unsynced(changes).await?,
            Durability::Synced => self.shard.local_batch(changes).await?,
        }
        Ok(())
    }

    async fn scan(&self, from: &Key, visit: impl FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
        Ok(self.shard.local_scan(self.shard.key_value_partition(from), from, visit).await?)
    }

    async fn rest(&self) {
        self.shard.env().yield_if_needed().await;
    }
}
