//! Recovery from a start on an older copy of the data directory.
//!
//! A replica that lacks entries which it has acknowledged stops (`raft::Event::LostEntries`). It may also have forgotten votes, so it
//! is not caught up: the topology gives its place to an empty replica with a new incarnation. The core's multi-leader replicas
//! have no leader to notice the loss and would reuse operation ids, so they are renewed with it.

use super::topology::TopologyStore;
use crate::{
    base::ids::{Seat, TabletId},
    cluster::{Change, Place},
};
use std::{collections::BTreeSet, rc::Rc, time::Duration};

/// How often a core looks for such replicas.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs on every core of a member.
pub(super) async fn run(store: Rc<TopologyStore>) {
    let router = &store.router;
    let Some(replicas) = router.tablets().raft() else { return };
    let seat = Seat { node: router.node(), core: router.core() };
    let (mut due, mut has_noticed) = (BTreeSet::<(TabletId, Place)>::new(), false);
    loop {
        router.env().sleep(INTERVAL).await;
        let (topology, outdated) = (router.topology(), replicas.take_outdated());
        if !outdated.is_empty() && !std::mem::replace(&mut has_noticed, true) {
            let multi = topology.places_at(seat).filter(|(id, _, _)| topology.is_multi(*id));
            due.extend(multi.map(|(id, _, place)| (id, *place)));
        }
        due.extend(outdated.into_iter().map(|(id, incarnation)| (id, Place { seat, incarnation })));
        due.retain(|(id, place)| topology.places(*id).any(|listed| listed == place));
        let renewable: Vec<_> = due.iter().copied().filter(|(id, _)| topology.is_renewable(*id)).collect();
        if renewable.is_empty() {
            continue;
        }
        tracing::warn!("{} replicas are from an older copy of the data directory, and are rebuilt", renewable.len());
        if let Err(error) = store.request(Change::Renew(renewable)).await {
            tracing::debug!(%error, "outdated replicas are not renewed yet");
        }
    }
}
