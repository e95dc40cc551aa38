//! Carries the last-write-wins losers that a core's replicas have found to the conflict log, and sweeps that log.

use crate::{
    base::{boxed::boxed, ids::TabletId},
    coordinator::{
        jobs::{POLL, running},
        state::shared::Core,
    },
    error::Result,
    kv::conflicts,
    tablet::multi::LoserReport,
};
use std::{rc::Weak, time::Duration};

/// A sweep follows each change of the catalog. This one is for late reports and new leaders.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn run(core: Weak<Core>) {
    let (mut swept_version, mut swept_at) = (0, Duration::ZERO);
    while let Some(core) = running(&core).filter(|core| core.shard.tablets().raft().is_some()) {
        let env = core.shard.env().clone();
        for tablet in LoserReport::pending(core.shard.tablets().multi()) {
            if let Err(error) = boxed(report(&core, tablet)).await {
                tracing::debug!(%tablet, %error, "the losers of conflicts are not reported yet");
            }
        }
        let version = core.shard.catalog().version();
        if version != swept_version || env.now() >= swept_at + SWEEP_INTERVAL {
            match boxed(conflicts::sweep(core.shard.kv())).await {
                Ok(true) => {}
                Ok(false) => (swept_version, swept_at) = (version, env.now()),
                Err(error) => tracing::debug!(%error, "the conflict log is not swept yet"),
            }
        }
        drop(core);
        env.sleep(POLL).await;
    }
}

async fn report(core: &Core, tablet: TabletId) -> Result<()> {
    let report = LoserReport::read(core.shard.tablets().multi(), tablet).await?;
    conflicts::add(core.shard.kv(), &report).await?;
    report.confirm().await
}
