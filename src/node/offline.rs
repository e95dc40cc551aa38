//! Work on the files of a node that is not running: before it grows into a cluster, and before it drops shards.

use super::serve;
use crate::{
    base::{ids::ShardId, join::try_join_all, key, time::Timestamp},
    catalog::SYSTEM_STORAGE,
    config::NodeConfig,
    control::SystemRows,
    env::Env,
    error::{Error, Result},
    rpc,
    shard::{self, Shard},
    storage::lsm::{Direction, Lsm, View},
    txn::Sequencer,
};
use std::{ops::Bound, sync::Arc};

/// The shards of a stopped node.
pub struct Offline<'a> {
    pub env: &'a Env,
    /// As the node was started: `cores` is the number that it shall have.
    pub config: &'a NodeConfig,
    /// Changes the options of each shard; the simulator makes files small.
    pub adjust: &'a dyn Fn(&mut shard::Options),
}

impl Offline<'_> {
    /// The options of each of `shards` shards of a single node.
    pub(super) fn shard_options(&self, shards: u16) -> Vec<shard::Options> {
        let config = NodeConfig { cores: shards.into(), ..self.config.clone() };
        let sequencer = Arc::new(Sequencer::new(shards));
        sequencer.history().hold();
        let options = (0..).map(ShardId).zip(rpc::connect(shards)).map(|(id, mailbox)| {
            let mut options = serve::shard_options(&config, id, &sequencer, None, mailbox);
            (self.adjust)(&mut options);
            options
        });
        options.collect()
    }

    /// Recovers a single node and flushes its trees. Afterwards no transaction is in doubt or open, no tree needs its log, and each
    /// has the node's clock. Returns the rows of the system tablet.
    pub(super) async fn checkpoint(&self, shards: u16) -> Result<SystemRows> {
        let open = |options| Box::pin(Shard::open(self.env.clone(), options));
        let shards = try_join_all(self.shard_options(shards).into_iter().map(open).collect()).await?;
        let flushed = flush(&shards).await;
        for shard in &shards {
            shard.close().await?;
        }
        flushed
    }
}

async fn flush(shards: &[Shard]) -> Result<SystemRows> {
    for shard in shards {
        let transactions = shard.transactions();
        transactions.apply_durable();
        transactions.lsm().flush_attachment().await?;
        if transactions.needed_from().is_some() {
            return Err(Error::internal(format!("shard {} needs its log after a flush", shard.id())));
        }
    }
    let first = shards.first().ok_or_else(|| Error::internal("a node has no shards"))?;
    system_rows(first.transactions().lsm(), first.transactions().sequencer().last()).await
}

/// Reads the rows of the system tablet from the first tree of a single node.
pub(super) async fn system_rows(tree: &Lsm, at: Timestamp) -> Result<SystemRows> {
    let prefix = SYSTEM_STORAGE.0.to_be_bytes().to_vec();
    let end = key::prefix_end(&prefix).map_or(Bound::Unbounded, Bound::Excluded);
    let mut cursor = tree.cursor(View::at(at), (Bound::Included(prefix), end), Direction::Forward);
    let mut rows = SystemRows(Default::default());
    while cursor.next().await? {
        if SystemRows::includes(cursor.key()) {
            rows.0.insert(cursor.key().to_vec(), cursor.value().to_vec());
        }
    }
    Ok(rows)
}
