//! The sloppy writes that the survivors keep for other nodes. They were acknowledged, and may have reached no replica.

use super::{
    replicas::tree_options,
    report::{Notes, is_damage},
    survivor::Survivor,
};
use crate::{
    base::{ids::ShardId, merge},
    env::Env,
    error::Result,
    kv::quorum::read_stored_hints,
    storage::log::{self, LogPosition},
    tablet::raft::MARK,
    txn::{OfflineReplica, Sequencer},
};
use std::{collections::BTreeMap, sync::Arc};

/// The merged records by their keys. Each node keeps `op-log-bytes` of hints at most.
pub(super) type Hints = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) async fn read_all(env: &Env, survivors: &[Survivor], notes: &mut Notes) -> Result<Hints> {
    let mut hints = Hints::new();
    for survivor in survivors {
        let name = &survivor.member.name;
        match Box::pin(read(env, survivor, &mut hints)).await {
            Ok(0) => {}
            Ok(rows) => notes.add("hints", format!("{name} has sloppy writes for other nodes; rows: {rows}")),
            Err(error) => notes.add_damage(&format!("sloppy writes that {name} keeps may be missing"), error)?,
        }
    }
    Ok(hints)
}

/// Returns the number of records.
async fn read(env: &Env, survivor: &Survivor, hints: &mut Hints) -> Result<u64> {
    let (core, mut rows) = (survivor.core(ShardId(0)), 0);
    let (from, reached) = core.log_range(env).await?;
    let mut tree = OfflineReplica::read(env, tree_options(&core.home), Arc::new(Sequencer::new(1))).await?;
    let visit = |end: LogPosition, record: &[u8]| match record.first() {
        Some(&MARK) => Ok(()),
        _ => tree.replay(end, record, LogPosition::default()),
    };
    // The search for replicas has reported a damaged log.
    if let Some(error) = log::read(env, &core.log, from, reached, visit).await.err().filter(|error| !is_damage(error)) {
        return Err(error);
    }
    read_stored_hints(tree.lsm(), |entry| {
        rows += 1;
        let merged = match hints.get(&entry.key[..]) {
            Some(known) => merge::merge(known, &entry.record)?,
            None => Some(entry.record.to_vec()),
        };
        hints.extend(merged.map(|record| (entry.key.to_vec(), record)));
        Ok(())
    })
    .await?;
    Ok(rows)
}
