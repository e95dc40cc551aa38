//! How a member whose cluster lacks the baseline waits for the upgrade of the others.
//!
//! This build uses the features of release 0.4 without checking them, so an older build cannot read what it stores or sends. A
//! member from before that release therefore opens no shard until the cluster is sure to go on with the baseline. Meanwhile it only
//! exchanges greetings, and its data directory stays as the older build left it.
//!
//! For example, one of three nodes of 0.3 is started with this build. The handshake refuses the other two, which go on serving. The
//! node waits, and can go back to 0.3. Once a second node has this build, both go on and refuse the third until it is upgraded too.
//!
//! A single peer that has the baseline enabled also ends the wait. The decision has then been made, and this node's stored topology
//! may be too old to tell who the members are.

use super::{bootstrap::LOOK_EVERY, locator};
use crate::{
    base::{
        features::BASELINE_HINT,
        ids::{Seat, ShardId},
    },
    env::Env,
    rpc::Network,
    transport::LinkState,
};
use futures_lite::future;
use std::collections::BTreeSet;

/// Returns when this node may use the baseline. `report` gets the reason for waiting, whenever that changes.
pub async fn wait(env: &Env, network: &Network, report: impl Fn(&str)) {
    let waiting = async {
        let mut reported = String::new();
        while let Some(Awaited { older, unreached }) = awaited(network) {
            let lists = [("last seen with an older release", &older), ("not reached", &unreached)];
            let lists = lists.iter().filter(|(_, names)| !names.is_empty());
            let nodes = Vec::from_iter(lists.map(|(state, names)| format!("{state}: {}", names.join(", ")))).join("; ");
            let reason = format!(
                "the cluster has not finished an upgrade to release 0.4, so this node waits for a majority with the new \
                 release ({nodes}). Its data is unchanged, and it can go back to its previous release. {BASELINE_HINT}"
            );
            if reason != reported {
                if older.is_empty() {
                    tracing::info!("{reason}")
                } else {
                    tracing::warn!("{reason}")
                }
                report(&reason);
                reported = reason;
            }
            env.sleep(LOOK_EVERY).await;
        }
    };
    // Nodes that restart together often get new addresses.
    future::or(waiting, locator::run(env.clone(), network.clone(), None)).await;
}

/// The names of the members that do not count towards the majority.
#[derive(Default)]
struct Awaited {
    older: Vec<String>,
    unreached: Vec<String>,
}

/// Connects to all members, and returns those that are missing; `None` if there is no need to wait for them.
fn awaited(network: &Network) -> Option<Awaited> {
    let (topology, mut upgraded, mut awaited) =
        (network.topology(), BTreeSet::from([network.own()]), Awaited::default());
    for (node, member) in topology.live_members().filter(|(node, _)| *node != network.own()) {
        network.dial(Seat { node, core: ShardId(0) });
        // A link keeps the last greeting. It counts only while connected, as the node may have gone back since.
        match network.links(node).into_iter().find_map(|link| Some((link.state, link.peer?))) {
            Some((LinkState::Connected, peer)) if network.is_member(&peer) => {
                if peer.affiliation.features.has_baseline() {
                    return None;
                }
                upgraded.insert(node);
            }
            Some((_, peer)) if !peer.build.requires_baseline() => awaited.older.push(member.name.clone()),
            _ => awaited.unreached.push(member.name.clone()),
        }
    }
    (!topology.may_enable_baseline(&upgraded)).then_some(awaited)
}
