//! Which defaults a node's databases get: those of the flag, of a new node or cluster, or the stored ones.

use super::folder::Identity;
use crate::{
    catalog::{Preset, defaults::Choice},
    config::NodeConfig,
    coordinator::Coordinator,
    error::Result,
};

/// Runs on the first core, before any core serves. A node that founds a database gives it `first`, unless it is told otherwise.
pub async fn settle(coordinator: &Coordinator, config: &NodeConfig, first: Option<Preset>) -> Result<()> {
    if let Some(wanted) = config.preset() {
        let choice = if config.token.is_empty() { Choice::Given } else { Choice::Expected };
        coordinator.settle_defaults(wanted, choice).await?;
    }
    let (Some(first), env) = (first, coordinator.shard().env()) else { return Ok(()) };
    // The node may have joined a cluster since its label was read.
    if Identity::read(env, &config.data_dir).await?.is_founding {
        coordinator.settle_defaults(first, Choice::Assumed).await?;
    }
    super::folder::end_founding(env, &config.data_dir).await
}
