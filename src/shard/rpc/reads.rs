//! Reads keys of many tablets with one call to each core that leads some of them.

use super::{Router, calls, route::Route};
use crate::{
    base::{
        ids::{Seat, TabletId},
        join::join_all,
        position::Intervals,
    },
    tablet::{
        raft::FollowerTerm,
        reads::{BatchView, TabletKeys, TabletValues},
    },
};
use std::collections::BTreeMap;

/// The answer of a tablet, with the place of each of its keys among all that were asked for.
pub struct TabletAnswer {
    pub tablet: TabletId,
    pub places: Vec<usize>,
    pub reply: TabletValues,
}

/// The term of this core's follower of a tablet. Take it after the read has begun.
pub fn follower_term(router: &Router, tablet: TabletId) -> Option<FollowerTerm> {
    router.tablets().raft()?.follower_term(tablet)
}

/// The same for those of the tablets of a scan that have a follower here.
pub fn follower_terms(router: &Router, parts: &[(TabletId, Intervals)]) -> Vec<(TabletId, FollowerTerm)> {
    parts.iter().filter_map(|(tablet, _)| Some((*tablet, follower_term(router, *tablet)?))).collect()
}

/// The core that has led a tablet when this one last looked.
pub(crate) fn last_leader(router: &Router, tablet: TabletId) -> Option<Seat> {
    let led_here = || router.tablets().peek(tablet).map(|_| router.core());
    if let Some(core) = router.local_core(tablet).or_else(led_here) {
        return Some(Seat { node: router.node(), core });
    }
    match router.network()?.usual_route(tablet)? {
        Route::To(seat) => Some(seat),
        Route::By(_) => None,
    }
}

/// Asks each core once, and searches for no leader. Tablets that do not answer are left out: reading one of their keys through
/// [`Router::call`] finds the leader or the error.
pub async fn read_keys(router: &Router, view: BatchView, keys: &[(TabletId, Vec<u8>)]) -> Vec<TabletAnswer> {
    let mut by_tablet: BTreeMap<TabletId, Vec<usize>> = BTreeMap::new();
    for (place, (tablet, _)) in keys.iter().enumerate() {
        by_tablet.entry(*tablet).or_default().push(place);
    }
    let mut by_seat: BTreeMap<Seat, Vec<(TabletId, Vec<usize>)>> = BTreeMap::new();
    for (tablet, places) in by_tablet {
        if let Some(seat) = last_leader(router, tablet) {
            by_seat.entry(seat).or_default().push((tablet, places));
        }
    }
    let mut by_seat = Vec::from_iter(by_seat);
    // This core reads its own keys while the others read theirs.
    by_seat.sort_by_key(|(seat, _)| (seat.node, seat.core) == (router.node(), router.core()));
    let calls = by_seat.into_iter().map(|(seat, tablets)| Box::pin(ask(router, seat, view, tablets, keys)));
    join_all(calls.collect()).await.into_iter().flatten().collect()
}

async fn ask(
    router: &Router,
    seat: Seat,
    view: BatchView,
    asked: Vec<(TabletId, Vec<usize>)>,
    keys: &[(TabletId, Vec<u8>)],
) -> Vec<TabletAnswer> {
    let keys_of = |(tablet, places): &(TabletId, Vec<usize>)| TabletKeys {
        tablet: *tablet,
        follower: follower_term(router, *tablet),
        keys: places.iter().map(|place| keys[*place].1.clone()).collect(),
    };
    let call = calls::ReadKeys { view, tablets: asked.iter().map(keys_of).collect() };
    let replies = router.call_seat(seat, call).await.unwrap_or_default();
    let answer = |((tablet, places), reply): ((TabletId, Vec<usize>), Option<TabletValues>)| {
        Some(TabletAnswer { tablet, places, reply: reply? })
    };
    asked.into_iter().zip(replies).filter_map(answer).collect()
}
