//! The first start of a member whose stored topology lacks the baseline: the features of release 0.4.
//!
//! Before it changes anything in its data directory, the node waits until the cluster may enable the baseline
//! (`control/baseline.rs`). It then raises the format in `NODE`, so that older builds refuse the directory. That one write records
//! the decision: after a crash the node does not wait again, even though its stored topology still lacks the baseline.

use super::{Cluster, Identity, entry};
use crate::{
    base::ids::ShardId,
    cluster::{Seat, Topology},
    config::NodeConfig,
    control::{baseline, join::Nobody, topology_file},
    env::{self, Env},
    error::Result,
    node::{
        door::Stage,
        folder::{self, FORMAT, MEMBER_FORMAT},
    },
    observe::metrics::Registry,
    rpc::Network,
    transport::{self, Transport},
};
use std::{cell::RefCell, rc::Rc, time::Duration};

/// The longest pause between two attempts to connect. Each costs a serving node of an older release a TLS handshake.
const BACK_OFF_MAX: Duration = Duration::from_secs(1);

/// Returns the directory's label once the node may use the baseline. While it waits, it tells clients why.
pub(in crate::node) fn ensure(config: &NodeConfig, mut label: folder::Identity) -> Result<folder::Identity> {
    if !label.is_member {
        return Ok(label);
    }
    let config = config.clone();
    env::glommio::block_on(move |env| async move {
        let Some(topology) = older_topology(&env, &config, &label).await? else { return Ok(label) };
        let identity = Cluster::identity(&config, label.folder)?;
        let stage = Rc::new(RefCell::new(Stage::Meeting(topology.list())));
        let report = |reason: &str| drop(stage.replace(Stage::AwaitingUpgrade(reason.to_owned())));
        let adopting = adopt(&env, &config, &identity, topology, &mut label, report);
        entry::answer_clients_during(&env, &config, &identity, &stage, adopting).await?;
        Ok(label)
    })
}

/// The stored topology of a member that has yet to [`adopt`] the baseline.
pub async fn older_topology(env: &Env, config: &NodeConfig, label: &folder::Identity) -> Result<Option<Topology>> {
    if !label.is_member || label.format > MEMBER_FORMAT {
        return Ok(None);
    }
    let stored = topology_file::read(env, &config.data_dir).await?;
    Ok(stored.filter(|topology| topology.has_begun() && !topology.features.has_baseline()))
}

/// Waits until the cluster may enable the baseline, and raises the directory's format. `report` gets the reason for waiting.
pub async fn adopt(
    env: &Env,
    config: &NodeConfig,
    identity: &Identity,
    topology: Topology,
    label: &mut folder::Identity,
    report: impl Fn(&str),
) -> Result<()> {
    let node = topology.own(&config.node_id, identity.folder)?;
    let options = identity.transport_options(config, Seat { node, core: ShardId(0) }, config.port, &Registry::new());
    let options = transport::Options { back_off_max: BACK_OFF_MAX, ..options };
    let transport = Transport::open(env.clone(), options, Rc::new(Nobody)).await?;
    let network = Network::without_router(transport.clone(), topology, identity.node_options(config, node));
    baseline::wait(env, &network, report).await;
    transport.close().await;
    tracing::info!("enabling the features of release 0.4: the data directory gets format {FORMAT}");
    label.format = FORMAT;
    label.write(env, &config.data_dir).await
}
