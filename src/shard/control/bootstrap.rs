//! Bootstrap: the nodes of a new cluster meet before any of them serves.
//!
//! Each keeps connecting to all others and inspects their greetings, until [`Topology::begin`] is satisfied.

use super::{catalog_file, catalog_sync::CatalogSync, epochs::Epochs, topology_file};
use crate::{
    base::{
        features::Build,
        ids::{NodeId, Seat, ShardId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{CLUSTER_SYSTEM_TABLET, Catalog},
    cluster::{Met, Topology},
    env::{Env, TaskClass},
    error::{Error, Result},
    rpc::{Network, Router, calls},
    transport::{LinkState, LinkStatus},
};
use futures_lite::future;
use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// How often the connections are inspected.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The pause after a failed request for the catalog.
const CATALOG_PAUSE: Duration = Duration::from_millis(200);

/// How long a node that has multi-leader tables waits for the system tablet before it serves them.
const OWN_CATALOG_AFTER: Duration = Duration::from_secs(3);

/// Waits until the cluster is bootstrapped. If it is new, the first core meets the other nodes and sets `first` for the other cores.
pub(super) async fn wait(router: &Router, network: &Network, first: &OnceLock<Arc<Topology>>) -> Result<()> {
    let env = router.env();
    if network.topology().has_begun() {
        return Ok(());
    }
    if router.core() == ShardId(0) {
        let topology = meet_all(env, network).await?;
        topology_file::write(env, &network.options.folder, &topology).await?;
        first.get_or_init(|| Arc::new(topology));
    }
    loop {
        if let Some(topology) = first.get() {
            network.install(topology.clone());
            return Ok(());
        }
        env.sleep(LOOK_EVERY).await;
    }
}

async fn meet_all(env: &Env, network: &Network) -> Result<Topology> {
    let (plan, mut told) = (network.topology(), String::new());
    loop {
        for (&node, member) in plan.members.iter().filter(|(node, _)| **node != network.own()) {
            (0..member.cores).for_each(|core| network.dial(Seat { node, core: ShardId(core) }));
        }
        // A node that has gone away may come back with another data directory.
        let met = greetings(network, |link| link.state == LinkState::Connected);
        if let Some(begun) = plan.begin(&met)? {
            tracing::info!("the cluster {} begins: {}", begun.id, begun.list());
            return Ok(begun);
        }
        let awaited = plan.awaited(&met);
        if awaited != told {
            tracing::info!("waiting for other nodes of the new cluster: {awaited}");
            told = awaited;
        }
        env.sleep(LOOK_EVERY).await;
    }
}

/// The latest greeting of each other node, on the links that count.
fn greetings(network: &Network, counts: impl Fn(&LinkStatus) -> bool) -> BTreeMap<NodeId, Met> {
    let topology = network.topology();
    let met = topology.members.keys().filter_map(|node| {
        let peer = network.links(*node).into_iter().filter(&counts).find_map(|link| link.peer)?;
        let is_waiting = !peer.affiliation.terms.is_empty();
        Some((
            *node,
            Met {
                folder: peer.folder,
                cluster: peer.affiliation.cluster,
                is_waiting,
                build: Build::clone(&peer.build),
                zone: peer.affiliation.zone,
            },
        ))
    });
    met.collect()
}

/// The catalog that the node begins to serve with. If the system tablet does not answer soon and the node's own copy has
/// multi-leader tables, it serves those, and goes on waiting in the background.
pub(super) async fn first_catalog(router: &Router, network: &Network, epochs: &Rc<Epochs>) -> Result<Arc<Catalog>> {
    let own_copy = async {
        router.env().sleep(OWN_CATALOG_AFTER).await;
        match catalog_file::read(router.env(), &network.options.folder).await {
            Some(catalog) => Ok((Arc::new(catalog), true)),
            None => future::pending().await,
        }
    };
    let stored = async { wait_for_catalog(router, network, epochs).await.map(|catalog| (catalog, false)) };
    let (catalog, is_provisional) = future::or(stored, own_copy).await?;
    if is_provisional {
        tracing::warn!("the system tablet does not answer: until it does, only multi-leader tables are served");
        router.tablets().clock().shared().set_floor(Timestamp::MAX);
        let rejoining = rejoin(router.clone(), network.clone(), epochs.clone());
        router.env().spawn(TaskClass::Background, rejoining).detach();
    }
    Ok(catalog)
}

/// Ends the time in which a node serves only multi-leader tables.
async fn rejoin(router: Router, network: Network, epochs: Rc<Epochs>) {
    let joining = async {
        let catalog = wait_for_catalog(&router, &network, &epochs).await?;
        CatalogSync::new(router.clone()).install_on_node(&catalog).await
    };
    match unless_shut_down(router.env(), joining).await {
        Ok(()) => {
            let sequencer = router.tablets().clock().shared();
            sequencer.set_floor(sequencer.last());
            tracing::info!("the system tablet answers: all tables are served");
        }
        Err(error) => tracing::warn!(%error, "the node has not reached the system tablet"),
    }
}

/// Waits for an epoch and the catalog. Transactions are named by timestamps: in the epoch that its log ends with, a restarted node
/// would reuse the ids of transactions that may still await their decision.
async fn wait_for_catalog(router: &Router, network: &Network, epochs: &Rc<Epochs>) -> Result<Arc<Catalog>> {
    loop {
        // Fails if so many nodes belong to other clusters that there can be no majority.
        network.topology().check_company(&greetings(network, |_| true))?;
        let asking = async {
            epochs.catch_up().await?;
            router.call(CLUSTER_SYSTEM_TABLET, calls::LoadCatalog).await
        };
        let removed = async {
            loop {
                network.check_membership()?;
                router.topology_changed().await;
            }
        };
        let answer: Result<Arc<Catalog>> = future::or(asking, removed).await;
        network.check_membership()?;
        match answer {
            Ok(catalog) => return Ok(catalog),
            Err(error) => tracing::info!(%error, "waiting for other nodes of the cluster"),
        }
        router.env().sleep(CATALOG_PAUSE).await;
    }
}

/// Waits for other nodes, or fails with 57P01 when this one is told to stop.
pub async fn unless_shut_down<T>(env: &Env, waiting: impl Future<Output = Result<T>>) -> Result<T> {
    let stopped = async {
        env.shutdown_requested().await;
        Err(Error::new(SqlState::ADMIN_SHUTDOWN, "the node was stopped while it waited for others of its cluster"))
    };
    future::or(waiting, stopped).await
}
