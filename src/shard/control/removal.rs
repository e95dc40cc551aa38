//! Keeps a node from being removed while it has hints, which may be the only copies of acknowledged writes.
//!
//! The system tablet's leader asks the node just before it records the removal. A node without hints refuses new ones from its answer
//! on, for long enough to learn that it is leaving. So no hint arrives between the count and the change.

use super::{heartbeat, topology::TopologyStore};
use crate::{
    base::{
        ids::{NodeId, Seat, ShardId},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    rpc::{Router, calls},
};
use std::time::Duration;

/// How long the removal of a node waits for the delivery of its hints, and the pause between two counts.
const DELIVERY_WAIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(250);

/// Waits briefly until a member has no hints, and fails with 55000 otherwise. A member that has gone silent counts as lost.
pub(super) async fn await_hints(store: &TopologyStore, node: NodeId, name: &str) -> Result<()> {
    let env = store.router.env();
    let began = env.now();
    loop {
        let count = close_hints(&store.router, node).await;
        let (waited, silence) = (env.now().saturating_sub(began), store.heartbeats.silence_of(node, env.now()));
        let (message, hint) = match count {
            Some(0) => return Ok(()),
            None if silence >= heartbeat::SILENT => return Ok(()),
            Some(hints) if waited >= DELIVERY_WAIT => (
                format!("node \"{name}\" keeps {hints} writes for replicas that have not taken them"),
                "Start or replace the nodes that system.hints names, and try again.",
            ),
            // Only a heartbeat that came after the first call shows that the node has not just stopped.
            None if waited >= silence + DELIVERY_WAIT => (
                format!("node \"{name}\" is running, but does not report its hints"),
                "Try again. To remove it with any hints that it has, stop it first.",
            ),
            _ => {
                env.sleep(PAUSE).await;
                continue;
            }
        };
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
    }
}

/// The number of a node's hints; `None` if it does not tell.
async fn close_hints(router: &Router, node: NodeId) -> Option<u64> {
    let seat = Seat { node, core: ShardId(0) };
    if !router.is_reachable(seat) {
        return None;
    }
    router.call_seat(seat, calls::CloseHints).await.ok()
}
