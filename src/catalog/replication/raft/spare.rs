//! A busy leader sends new entries at once only to the followers that a commit needs. The others, the *spares*, get them a little later
//! and many at a time, which saves them most of their messages and syncs.
//!
//! This only delays messages, as a network may, so it changes no guarantee. If a follower that commits rely on stalls, a spare
//! acknowledges its next batch first, and the two change places.

use super::{
    core::Core,
    entry::{Index, ReplicaId},
    progress::{Flow, Progress},
    standing::LACKING_MAX,
};

/// So many entries go to the spares without waiting, because a spare must not pass for a replica that lags.
const DEFERRED_MAX: u64 = LACKING_MAX / 4;
/// Nothing is deferred for so long after a sign that followers are read.
const PAUSE_TICKS: u32 = 200;

/// What a leader keeps back from its spares.
#[derive(Debug, Default)]
pub(super) struct Deferral {
    /// The leader's recent writes that began before the previous one was committed. A lone writer causes none, and so keeps the
    /// latency of whichever follower is quickest each time.
    overlaps: u32,
    /// The end of the last write.
    written: Index,
    /// Entries up to here are not deferred.
    due: Index,
    paused_ticks: u32,
    /// Entries have been deferred since the last release.
    is_pending: bool,
}

impl Deferral {
    pub fn tick(&mut self, core: &Core) {
        (self.overlaps, self.paused_ticks) = (self.overlaps / 2, self.paused_ticks.saturating_sub(1));
        self.release(core);
    }

    /// Lets all present entries go to the spares.
    pub fn release(&mut self, core: &Core) {
        (self.due, self.is_pending) = (core.log.last().index, false);
    }

    /// Keeps all followers up to date for a while.
    pub fn pause(&mut self) {
        self.paused_ticks = PAUSE_TICKS;
    }

    pub fn is_pending(&self) -> bool {
        self.is_pending
    }

    fn is_busy(&self, core: &Core) -> bool {
        core.options.busy_overlaps.is_some_and(|least| self.overlaps >= least)
            && self.paused_ticks == 0
            && core.appointed.is_none()
    }

    /// Precedes the leader's appends. Without `is_steady`, the members or the leader are changing.
    pub fn begin_flush(&mut self, core: &Core, is_steady: bool) {
        let last = core.log.last().index;
        if last > self.written && core.log.has_unwritten() {
            self.overlaps = self.overlaps.saturating_add((core.log.commit() < self.written).into());
            self.written = last;
        }
        // A spare must never need a snapshot because deferred entries have left the leader's memory.
        let is_much = last.0 >= self.due.0 + DEFERRED_MAX || core.log.bytes() > core.options.log_bytes_max / 2;
        if is_much || !is_steady || !self.is_busy(core) {
            self.release(core);
        }
    }

    /// Whether a follower's next append waits for a release.
    pub fn defers(&mut self, core: &Core, peer: &Progress) -> bool {
        let defers = peer.is_spare
            && peer.flow == Flow::Replicate
            && (self.due.next()..=core.log.last().index).contains(&peer.next)
            && !core.log.holds_from(peer.next);
        self.is_pending |= defers;
        defers
    }

    /// After an acknowledgement: the voters behind the quickest majority become the spares, unless the present choice is as good.
    pub fn choose_spares(&self, core: &Core, peers: &mut [Progress]) {
        if !self.is_busy(core) {
            return peers.iter_mut().for_each(|peer| peer.is_spare = false);
        }
        let agreed = |with_spares: bool| {
            core.membership().agreed(|id: ReplicaId| {
                let peer = peers.iter().find(|peer| peer.id == id && (with_spares || !peer.is_spare));
                if id == core.id { u64::MAX } else { peer.map_or(0, |peer| peer.matched.0) }
            })
        };
        let reached = agreed(true);
        if agreed(false) < reached || !peers.iter().any(|peer| peer.is_spare) {
            for peer in peers {
                peer.is_spare = peer.matched.0 < reached && core.membership().is_voter(peer.id);
            }
        }
    }
}
