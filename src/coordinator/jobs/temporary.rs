//! Finds the temporary tables whose rows garbage collection may take (see `catalog/temporary_rows.rs`).
//!
//! Each core asks about the temporary storages in its own trees. Only the node that has reserved a storage knows whether it is in
//! use, so the rows stay while that node does not answer. After a restart it has none in use, and neither has a node that was removed.

use super::running;
use crate::{
    base::ids::{NodeId, Seat, ShardId, StorageId},
    catalog::{system_tablet, temporary_rows::StorageBlock},
    coordinator::state::shared::Core,
    error::{Error, Result},
    rpc::calls,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Weak,
    time::Duration,
};

const POLL: Duration = Duration::from_secs(5);

pub(super) async fn run(core: Weak<Core>) {
    let (mut unused, mut owners) = (BTreeSet::<StorageId>::new(), BTreeMap::<StorageBlock, NodeId>::new());
    while let Some(core) = running(&core) {
        let present = core.shard.tablets().temporary_storages();
        unused.retain(|storage| present.contains(storage));
        let mut blocks: BTreeMap<StorageBlock, Vec<StorageId>> = BTreeMap::new();
        for &storage in present.difference(&unused) {
            blocks.entry(StorageBlock::of(storage)).or_default().push(storage);
        }
        owners.retain(|block, _| blocks.contains_key(block));
        for (block, storages) in blocks {
            match find_unused(&core, &mut owners, block, storages).await {
                Ok(found) => unused.extend(found),
                Err(error) => tracing::debug!(%error, "whether temporary tables are in use is not known for now"),
            }
        }
        core.shard.tablets().set_unused_storages(unused.clone());
        // The node plans no statement on the others.
        let own = core.shard.temporary_storages();
        let is_needed = |storage: StorageId| !storage.is_temporary() || own.is_in_use(storage);
        core.live.retain(is_needed);
        core.activity.retain_writes(is_needed);
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(POLL).await;
    }
}

/// Those of a block's storages that no session has. `owners` caches which node has reserved a block.
async fn find_unused(
    core: &Core,
    owners: &mut BTreeMap<StorageBlock, NodeId>,
    block: StorageBlock,
    storages: Vec<StorageId>,
) -> Result<Vec<StorageId>> {
    let node = match owners.get(&block) {
        Some(node) => *node,
        None => owner_of(core, block).await?,
    };
    owners.insert(block, node);
    if node != core.shard.router().node() && core.shard.control().topology().has_left(node) {
        return Ok(storages);
    }
    core.shard.router().call_seat(Seat { node, core: ShardId(0) }, calls::FindUnusedStorages { storages }).await
}

async fn owner_of(core: &Core, block: StorageBlock) -> Result<NodeId> {
    let row = core.shard.kv().get_latest(system_tablet(&core.shard.catalog()), block.owner_key(), None).await?;
    let node = row.and_then(|row| <[u8; 4]>::try_from(row).ok());
    node.map(|node| NodeId(u32::from_be_bytes(node))).ok_or_else(|| Error::internal("a temporary storage has no owner"))
}
