//! Evens out the leaders of a pool's tablets over the cores.
//!
//! A core that leads too many may share no tablet with one that leads too few. So leadership is passed along the shortest chain of
//! tablets between two such cores (an augmenting path). Each step shortens the chain or lowers the imbalance, so the steps end.

use super::{Change, Mode, Place, Pool, Seat, Tablet, Topology, zones};
use crate::base::ids::{NodeId, TabletId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The tablets that each core should lead.
type Led<'a> = BTreeMap<Seat, Vec<(TabletId, &'a Tablet)>>;

/// The next change of a leader among these cores, if one evens them out.
pub(super) fn next_change(topology: &Topology, pool: Pool, cores: impl Iterator<Item = Seat>) -> Option<Change> {
    // A leader-follower tablet stays where a failover has put it, until the cores change.
    if pool.is_ring || pool.mode == Mode::Multi || (pool.mode == Mode::Leader && !topology.spread.is_due()) {
        return None;
    }
    let mut led: Led<'_> = cores.map(|seat| (seat, Vec::new())).collect();
    // The system tablet serves no rows, and neither does one that was merged away.
    let has_rows = |id: TabletId, tablet: &Tablet| {
        id != TabletId::FIRST_REPLICATED && !tablet.is_surplus && (tablet.partitions > 0 || topology.founded == 0)
    };
    for (id, tablet) in topology.tablets.iter().filter(|(id, tablet)| tablet.pool == pool && has_rows(**id, tablet)) {
        if let Some(own) = tablet.wanted.first().and_then(|first| led.get_mut(&first.seat)) {
            own.push((*id, tablet));
        }
    }
    let counts = BTreeSet::from_iter(led.values().map(Vec::len));
    let fewest = *counts.first()?;
    counts.into_iter().rev().filter(|count| *count >= fewest + 2).find_map(|count| first_step(topology, &led, count))
}

/// The first step of the shortest chain from a core that leads `count` tablets to one that leads at least two fewer.
fn first_step(topology: &Topology, led: &Led<'_>, count: usize) -> Option<Change> {
    let mut seen = BTreeSet::from_iter(led.iter().filter(|(_, own)| own.len() >= count).map(|(seat, _)| *seat));
    let mut queue: VecDeque<(Seat, Option<(TabletId, NodeId)>)> =
        seen.iter().filter(|seat| led[*seat].len() == count).map(|seat| (*seat, None)).collect();
    while let Some((seat, first)) = queue.pop_front() {
        let mut next: Vec<(usize, Seat, TabletId)> = Vec::new();
        for &(id, tablet) in led[&seat].iter().filter(|(_, tablet)| may_change(tablet)) {
            let fit = tablet.wanted.iter().filter(|place| may_lead(topology, tablet, place));
            next.extend(fit.filter_map(|place| Some((led.get(&place.seat)?.len(), place.seat, id))));
        }
        next.sort_unstable();
        for (leads, to, id) in next.into_iter().filter(|(_, to, _)| seen.insert(*to)) {
            let (tablet, node) = first.unwrap_or((id, to.node));
            if leads + 2 <= count {
                return Some(Change::Lead { tablet, node });
            }
            queue.push_back((to, Some((tablet, node))));
        }
    }
    None
}

/// The zone rule would take the leadership back from a follower that is not in sync.
fn may_lead(topology: &Topology, tablet: &Tablet, place: &Place) -> bool {
    let state = tablet.pool.leader_zone.and(tablet.leadership.as_ref());
    zones::may_lead(topology, tablet, place.seat.node) && state.is_none_or(|state| state.in_sync.contains(&place.id()))
}

fn may_change(tablet: &Tablet) -> bool {
    !tablet.is_moving() && !tablet.is_pinned && tablet.leadership.as_ref().is_none_or(|state| state.vacancy.is_none())
}
