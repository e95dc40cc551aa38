//! Brings a data folder into the shape that a start asks for: a member of a cluster (`grow.rs`), or another number of shards
//! (`cores.rs`).

use super::{cluster::Cluster, cores, folder::Identity, grow, offline::Offline, ports};
use crate::{cluster::Settings, config::NodeConfig, env, error::Result};

/// Whether this start begins or continues a change of the folder's shape.
pub fn is_changing(config: &NodeConfig, identity: &Identity) -> bool {
    grow::is_due(config, identity) || cores::is_due(config, identity) || identity.obsolete_shards > 0
}

/// Refuses a start that could not serve after [`prepare`]. Changes nothing.
pub fn check(config: &NodeConfig, identity: &Identity) -> Result<()> {
    if !is_changing(config, identity) {
        return Ok(());
    }
    grow::check(config, identity)?;
    let (settings, label) = (config.clone(), identity.clone());
    env::glommio::block_on(move |env| async move { cores::check(&env, &settings, &label).await })?;
    let shards = usize::from(cores::shards_to_open(config, identity));
    let opened = NodeConfig { cores: shards, ..config.clone() };
    opened.check().map_err(|error| {
        error.with_detail(format!("The node has {shards} shards, and opens the surplus ones until they are drained."))
    })?;
    if identity.is_member || config.names_a_cluster() {
        Cluster::identity(config, identity.folder)?;
        ports::check_udp(&opened)?;
    }
    Ok(())
}

/// Makes the changes, or finishes those of an earlier start. `settings` are those of a cluster that this start would begin.
pub async fn prepare(node: &Offline<'_>, identity: &mut Identity, settings: Settings) -> Result<()> {
    if grow::is_due(node.config, identity) {
        // A drained shard would become a tablet, which can be moved but not dropped.
        if identity.is_drained {
            cores::prepare(node, identity).await?;
        }
        grow::run(node, identity, settings).await?;
    }
    cores::prepare(node, identity).await
}
