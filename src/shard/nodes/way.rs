//! The ways from a core to whoever leads a tablet.
//!
//! A leader is on one of the cores that have replicas. One that is not reached from here may well be reached by another node:
//! links break one by one. So when no replica that is reached leads, others are asked for help. Who helps passes a request on to a
//! replica that it reaches itself, and to no other node; what it answers, or does not, means the same as if that had been asked.
//!
//! It is a help for some time and not for ever: whoever leads does not hear of the node that asks, and takes its sessions for dead
//! when they do nothing for two seconds (`shard/heard.rs`).

use super::Nodes;
use crate::{
    base::ids::{NodeId, ShardId, TabletId},
    cluster::Seat,
    error::NotOwner,
};
use bytes::Bytes;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// A core that has a replica.
    To(Seat),
    /// Another node that may help.
    By(NodeId),
}

/// Ways in the order to try them, each once.
pub(super) struct Ways {
    /// Nearly always it is the only one that is needed.
    usual: Option<Way>,
    all: Vec<Way>,
    tried: usize,
}

impl Ways {
    pub(super) fn usual(usual: Option<Way>) -> Ways {
        Ways { usual, all: Vec::new(), tried: 0 }
    }

    pub(super) fn next(&mut self, all: impl FnOnce() -> Vec<Way>) -> Option<Way> {
        let next = self.usual.filter(|_| self.tried == 0).or_else(|| {
            self.complete(all);
            self.all.get(self.tried).copied()
        });
        next.inspect(|_| self.tried += 1)
    }

    /// Finds the others, unless it has.
    pub(super) fn complete(&mut self, all: impl FnOnce() -> Vec<Way>) {
        if self.all.is_empty() {
            let others = all().into_iter().filter(|way| Some(*way) != self.usual);
            self.all = self.usual.into_iter().chain(others).collect();
        }
    }

    /// Puts the leader first that somebody has named, and then replicas that were not known here.
    pub(super) fn follow(&mut self, entry: &NotOwner, is_near: impl Fn(Seat) -> bool) {
        for &seat in entry.replicas.iter().chain(&entry.leader).filter(|seat| is_near(**seat)) {
            match self.all.iter().position(|way| *way == Way::To(seat)) {
                None => self.all.insert(self.tried, Way::To(seat)),
                Some(at) if at > self.tried && entry.leader == Some(seat) => self.all[self.tried..=at].rotate_right(1),
                Some(_) => {}
            }
        }
    }
}

/// For whom a leader is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum Asker {
    /// Somebody on this node: it may take some time, and help.
    Own,
    /// Another node, which has asked for help.
    Other,
}

/// Stands before a request that is to be passed on, in a tablet's place.
const PASS_ON: [u8; 4] = u32::MAX.to_le_bytes();

/// A request without this mark, if it has it.
pub(super) fn to_pass_on(body: &Bytes) -> Option<Bytes> {
    body.starts_with(&PASS_ON).then(|| body.slice(PASS_ON.len()..))
}

impl Nodes {
    /// The way that led straight to a tablet's leader the last time, unless it has broken since.
    pub(super) fn usual_way(&self, tablet: TabletId) -> Option<Way> {
        let last = self.0.leaders.borrow().get(&tablet).copied();
        last.filter(|way| matches!(way, Way::To(seat) if self.is_near(*seat)))
    }

    /// The ways to a tablet, in the order to try them; with help of others if it is needed, or was the last time.
    pub(super) fn ways(&self, tablet: TabletId, asker: Asker, needs_help: bool) -> Vec<Way> {
        let (topology, transport) = (self.topology(), &self.0.transport);
        let last = self.0.leaders.borrow().get(&tablet).copied();
        let seats = topology.places(tablet).map(|place| place.seat);
        let is_lost = |seat: &Seat| seat.node != self.own() && transport.has_lost(seat.node, seat.core);
        let (lost, near): (Vec<Seat>, Vec<Seat>) = seats.partition(is_lost);
        let mut ways: Vec<Way> = near.into_iter().map(Way::To).collect();
        // It may be known from a newer map than this core's.
        ways.extend(last.filter(|way| !ways.contains(way) && matches!(way, Way::To(seat) if self.is_near(*seat))));
        // A replica on this node names the leader without a message.
        ways.sort_by_key(|way| (Some(*way) != last, self.seat_here(*way).is_none()));
        if asker == Asker::Other {
            return ways;
        }
        let was_helped = matches!(last, Some(Way::By(_)));
        if !lost.is_empty() && (needs_help || was_helped) {
            let others = topology.members.keys().copied().filter(|node| *node != self.own());
            let helpers = others.filter(|node| !transport.has_lost(*node, ShardId(0))).map(Way::By);
            let mut helpers: Vec<Way> = helpers.collect();
            helpers.sort_by_key(|way| Some(*way) != last);
            ways.extend(helpers);
        }
        // Who waited for one that may be dead would miss the next leader. It is a way again as soon as it has answered.
        lost.into_iter().for_each(|seat| self.greet(seat));
        ways
    }

    /// Whether there is such a core, and the way there is not known to be broken.
    pub(super) fn is_near(&self, seat: Seat) -> bool {
        let is_there = self.topology().members.get(&seat.node).is_some_and(|member| seat.core.0 < member.cores);
        is_there && !self.0.transport.has_lost(seat.node, seat.core)
    }

    /// Where a request goes on such a way, and what is sent there.
    pub(super) fn sent(way: Way, body: Bytes) -> (NodeId, ShardId, Bytes) {
        match way {
            Way::To(seat) => (seat.node, seat.core, body),
            Way::By(node) => (node, ShardId(0), [&PASS_ON[..], &body[..]].concat().into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seat(node: u32) -> Seat {
        Seat { node: NodeId(node), core: ShardId(0) }
    }

    #[test]
    fn who_is_named_is_asked_next_and_nobody_twice() {
        let lost = 9;
        for (leader, replicas, expected) in [
            (None, [1, 2, 3], &[2, 3][..]),
            (Some(3), [1, 2, 3], &[3, 2]),
            (Some(1), [1, 2, 3], &[2, 3]),
            (Some(4), [4, 5, 3], &[4, 5, 2, 3]),
            (Some(lost), [lost, 2, 3], &[2, 3]),
        ] {
            let mut ways = Ways::usual(Some(Way::To(seat(1))));
            assert_eq!(ways.next(Vec::new), Some(Way::To(seat(1))));
            ways.complete(|| [2, 1, 3].map(seat).map(Way::To).into());
            let entry = NotOwner { leader: leader.map(seat), replicas: replicas.map(seat).into() };
            ways.follow(&entry, |named| named != seat(lost));
            let expected = expected.iter().map(|node| Way::To(seat(*node)));
            assert!(std::iter::from_fn(|| ways.next(Vec::new)).eq(expected), "{entry:?}");
        }
    }
}
