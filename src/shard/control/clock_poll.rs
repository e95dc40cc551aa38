//! Reads the clocks of all members, for an answer of the oracle that uses up no epoch. `oracle.rs` has the argument.

use crate::{
    base::{
        ids::{Seat, ShardId},
        join::try_join_all,
        time::Timestamp,
    },
    rpc::{Router, calls},
    txn::Broken,
};

/// The latest clock of all members of this version of the topology. `None` unless each of them tells its own.
pub(super) async fn latest_clock(router: &Router, version: u64) -> Option<Timestamp> {
    let topology = Some(router.topology()).filter(|topology| topology.version == version)?;
    let own = router.tablets().clock().shared().polled(version)?;
    if router.tablets().own().is_broken(Broken::PollsNoPeers) {
        return Some(own);
    }
    let others = topology.members.keys().filter(|node| **node != router.node());
    let seats = others.map(|node| Seat { node: *node, core: ShardId(0) });
    // The check dials a missing connection, so it runs for all of them.
    if seats.clone().filter(|seat| !router.is_reachable(*seat)).count() > 0 {
        return None;
    }
    let ask = |seat: Seat| {
        Box::pin(async move {
            router.call_seat(seat, calls::PollClock { topology: version }).await.ok().flatten().ok_or(())
        })
    };
    Some(try_join_all(seats.map(ask).collect()).await.ok()?.into_iter().fold(own, Timestamp::max))
}
