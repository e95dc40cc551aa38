//! What a leader does: it sends entries, counts who has them, commits, answers reads, and knows when to stop.
//!
//! It acts on its own state and on the [`Core`]; whether it stays leader is decided in `group.rs`.

use super::core::Core;
use super::duties::{ReadReady, Snapshot};
use super::entry::{EntryId, Index, Payload, ReplicaId};
use super::membership::Membership;
use super::message::Body;
use super::options::Broken;
use super::progress::{Flow, Progress};
use super::read::{Lease, Read, Reads};
use super::refusal::Refusal;
use super::spare::Deferral;
use std::sync::Arc;

/// See the module.
#[derive(Debug)]
pub(super) struct Leader {
    /// Everybody else who receives the log.
    pub peers: Vec<Progress>,
    /// Its first entry: once that is committed, so is all that earlier leaders committed.
    pub noop: Index,
    reads: Reads,
    pub lease: Lease,
    pub deferral: Deferral,
    transfer: Option<Transfer>,
    heartbeat_elapsed: u32,
    check_elapsed: u32,
    idle_ticks: u32,
    /// More is committed than followers were told.
    announce: bool,
    /// The next round of reads goes to all followers.
    pub is_next_round_wide: bool,
}

#[derive(Debug)]
struct Transfer {
    to: ReplicaId,
    asked: bool,
}

impl Leader {
    /// Begins to lead, with an entry of the new term.
    pub fn new(core: &mut Core) -> Leader {
        let mut leader = Leader {
            peers: Vec::new(),
            noop: core.log.last().index.next(),
            reads: Reads::default(),
            lease: Lease::default(),
            deferral: Deferral::default(),
            transfer: None,
            heartbeat_elapsed: 0,
            check_elapsed: 0,
            idle_ticks: 0,
            announce: false,
            is_next_round_wide: false,
        };
        leader.follow_membership(core, leader.noop);
        leader.peers.iter_mut().for_each(|peer| peer.recently_active = false);
        core.append_own(Payload::Noop);
        leader
    }

    pub fn peer(&mut self, id: ReplicaId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// The greatest value that a majority has, `own` being this replica's.
    fn agreed(&self, core: &Core, own: u64, value: impl Fn(&Progress) -> u64) -> u64 {
        core.membership().agreed(|id| {
            let peer = self.peers.iter().find(|peer| peer.id == id);
            if id == core.id { own } else { peer.map_or(0, &value) }
        })
    }

    /// Follows exactly those who are members now. Newcomers are first sent the entry at `next`.
    pub fn follow_membership(&mut self, core: &Core, next: Index) {
        let membership = core.membership();
        self.peers.retain(|peer| membership.contains(peer.id));
        for id in membership.replicas().filter(|id| *id != core.id) {
            if self.peer(id).is_none() {
                self.peers.push(Progress::new(id, next));
            }
        }
        if self.transfer.as_ref().is_some_and(|transfer| !membership.is_voter(transfer.to)) {
            self.transfer = None;
        }
    }

    /// One tick. False: it has not heard from a majority, and must step down.
    pub fn tick(&mut self, core: &mut Core) -> bool {
        self.lease.tick();
        self.deferral.tick(core);
        core.log.release();
        self.peers.iter_mut().for_each(|peer| peer.is_probed = false);
        self.check_elapsed += 1;
        if self.check_elapsed >= core.options.election_ticks {
            self.check_elapsed = 0;
            if core.options.check_quorum && self.agreed(core, 1, |peer| u64::from(peer.recently_active)) == 0 {
                return false;
            }
            self.peers.iter_mut().for_each(Progress::begin_check);
            self.transfer = None;
        }
        self.idle_ticks = if self.may_sleep(core) { self.idle_ticks + 1 } else { 0 };
        self.heartbeat_elapsed += 1;
        if core.options.sleep_ticks > 0 && self.idle_ticks >= core.options.sleep_ticks {
            self.sleep(core);
        } else if self.heartbeat_elapsed >= core.options.heartbeat_ticks {
            self.heartbeat(core);
        }
        true
    }

    /// Whether nothing is under way, and everybody has everything.
    fn may_sleep(&self, core: &Core) -> bool {
        let last = core.log.last().index;
        let complete = |peer: &Progress| peer.matched == last && peer.flow == Flow::Replicate;
        last == core.log.commit()
            && last == core.log.durable()
            && self.transfer.is_none()
            && self.reads.len() == 0
            && !core.membership().is_joint()
            && self.peers.iter().all(complete)
    }

    fn sleep(&mut self, core: &mut Core) {
        let last = core.log.last();
        for peer in &mut self.peers {
            core.send(peer.id, Body::Sleep { last });
            peer.release_memory();
        }
        self.lease.end();
        core.sleep();
    }

    /// There is something to do. Wakes up if need be: followers learn it from what is sent next.
    pub fn wake(&mut self, core: &mut Core) {
        self.idle_ticks = 0;
        if core.asleep {
            core.asleep = false;
            self.check_elapsed = 0;
            self.peers.iter_mut().for_each(Progress::heard);
            self.heartbeat(core);
        }
    }

    /// Sends heartbeats of a new round, and returns its number.
    pub fn begin_round(&mut self, core: &mut Core) -> u64 {
        self.wake(core);
        self.reads.round += 1;
        self.heartbeat(core);
        self.reads.round
    }

    fn heartbeat(&mut self, core: &mut Core) {
        self.heartbeat_elapsed = 0;
        if core.options.lease_reads && self.lease.asks() {
            self.reads.round += 1;
            self.lease.ask(self.reads.round);
        }
        self.is_next_round_wide = false;
        self.peers.iter_mut().for_each(|peer| peer.is_quick = false);
        self.send_round(core, |_| true);
    }

    fn send_round(&mut self, core: &mut Core, is_asked: impl Fn(&Progress) -> bool) {
        for peer in self.peers.iter().filter(|peer| is_asked(peer)) {
            let commit = peer.matched.min(core.log.commit());
            core.send(peer.id, Body::Heartbeat { commit, round: self.reads.round });
        }
        self.confirm(core);
    }

    fn has_quick_majority(&self, core: &Core) -> bool {
        self.agreed(core, 1, |peer| u64::from(peer.is_quick)) == 1
    }

    /// Sends the round that is under way to all, unless it has gone to them.
    pub fn widen_round(&mut self, core: &mut Core) {
        if self.reads.len() > 0 && self.peers.iter().any(|peer| peer.is_quick) {
            self.heartbeat(core);
        }
    }

    /// Before duties are given out: sends what there is to send.
    pub fn flush(&mut self, core: &mut Core) {
        let is_steady = self.transfer.is_none() && self.is_settled(core);
        self.deferral.begin_flush(core, is_steady);
        for at in 0..self.peers.len() {
            let mut sent = false;
            while !self.deferral.defers(core, &self.peers[at]) && self.send_append(core, at, false) {
                sent = true;
            }
            if self.announce && !sent {
                self.send_append(core, at, true);
            }
        }
        self.announce = false;
        self.begin_reads(core);
    }

    /// Sends the next append to a follower, if there is one and it may be sent.
    fn send_append(&mut self, core: &mut Core, at: usize, even_empty: bool) -> bool {
        let peer = &mut self.peers[at];
        let options = &core.options;
        let is_held = !even_empty && core.log.holds_from(peer.next);
        if is_held || !peer.may_send(options.inflight_appends_max, options.inflight_bytes_max) {
            return false;
        }
        let Some(previous) = core.log.id_at(peer.next.previous()) else {
            // Whoever is not there cannot take a snapshot either.
            if peer.recently_active {
                peer.want_snapshot();
                core.out.snapshots_wanted.push(peer.id);
            }
            return false;
        };
        let entries = core.log.slice(peer.next, options.append_bytes_max);
        if entries.is_empty() && !even_empty {
            return false;
        }
        let last = entries.last().map_or(previous.index, |entry| entry.id.index);
        peer.sent(last, entries.iter().map(|entry| entry.size()).sum());
        let stride = if entries.is_empty() { 1 } else { options.commit_stride };
        let (id, commit) = (peer.id, Index(core.log.commit().0 / stride * stride));
        // The followers could commit held entries, and reads would then wait for the leader to write them.
        core.log.release();
        core.send(id, Body::Append { previous, commit, everywhere: core.everywhere, entries });
        true
    }

    /// A follower has everything up to `last`.
    pub fn accepted(&mut self, core: &mut Core, from: ReplicaId, last: Index) {
        let known = core.log.last().index;
        let Some(peer) = self.peer(from) else { return };
        // Nobody can have what was not sent; such a message is not from a replica of this log.
        if last > known {
            return;
        }
        peer.heard();
        peer.accepted(last);
        self.deferral.choose_spares(core, &mut self.peers);
        self.hand_over(core);
    }

    /// A follower lacks what would come before an append.
    pub fn refused(&mut self, core: &mut Core, from: ReplicaId, previous: Index, hint: EntryId) {
        let hint = core.log.hint(hint).index;
        let Some(at) = self.peers.iter().position(|peer| peer.id == from) else { return };
        self.peers[at].heard();
        if self.peers[at].refused(previous, hint) {
            self.send_append(core, at, true);
        }
    }

    /// A follower has answered a heartbeat.
    pub fn answered(&mut self, core: &mut Core, from: ReplicaId, round: u64) {
        let last = core.log.last().index;
        let Some(at) = self.peers.iter().position(|peer| peer.id == from) else { return };
        let is_quick = core.options.narrow_rounds && core.membership().is_voter(from) && !self.has_quick_majority(core);
        let peer = &mut self.peers[at];
        peer.heard();
        peer.is_quick |= is_quick;
        peer.round = peer.round.max(round.min(self.reads.round));
        peer.answered(core.options.inflight_appends_max, core.options.inflight_bytes_max);
        // An empty append finds out whether those in flight were lost. Rounds of reads must not each cost one.
        let is_limited = core.options.narrow_rounds && core.appointed.is_none() && peer.flow == Flow::Replicate;
        if peer.matched < last && !(is_limited && peer.is_probed) {
            peer.is_probed = true;
            self.send_append(core, at, true);
        }
        self.confirm(core);
    }

    /// Commits what a majority has, if it is of this term: of earlier ones, a majority alone proves nothing.
    /// Tells whether this is news.
    pub fn commit(&mut self, core: &mut Core) -> bool {
        let index = Index(self.agreed(core, core.log.durable().0, |peer| peer.matched.0));
        core.everywhere = self.peers.iter().map(|peer| peer.matched).fold(index, Index::min);
        let of_this_term = core.log.term_at(index) == Some(core.term);
        let of_this_term = of_this_term || core.options.is_broken(Broken::CommitOfEarlierTerm);
        let news = of_this_term && core.log.commit_to(index);
        self.announce |= news && (core.options.announce_commits || core.appointed.is_some());
        news
    }

    /// Whether the members in force are committed, and not a joint set that is to be left.
    fn is_settled(&self, core: &Core) -> bool {
        core.members.current_index() <= core.log.commit() && !core.membership().is_joint()
    }

    /// After a commit: leaves a joint membership.
    pub fn leave_joint(&mut self, core: &mut Core) {
        if core.membership().is_joint() && core.members.current_index() <= core.log.commit() {
            let left = Arc::new(core.membership().left());
            let id = core.append_own(Payload::Membership(left));
            self.follow_membership(core, id.index);
        }
    }

    /// Whether it is no longer a voter, and everybody who decides knows.
    pub fn must_resign(&self, core: &Core) -> bool {
        self.is_settled(core) && !core.membership().is_voter(core.id)
    }

    /// Its last words: what is committed, and to the best follower that it may take over.
    pub fn resign(&mut self, core: &mut Core) {
        self.announce = true;
        self.deferral.release(core);
        self.flush(core);
        let voters = self.peers.iter().filter(|peer| core.membership().is_voter(peer.id));
        if let Some(best) = voters.max_by_key(|peer| peer.matched) {
            core.send(best.id, Body::TimeoutNow);
        }
    }

    /// Whether it takes proposals now.
    pub fn check_proposal(&self, core: &Core, bytes: usize) -> Result<(), Refusal> {
        if self.transfer.is_some() {
            return Err(Refusal::Transferring);
        }
        let uncommitted = core.log.uncommitted_bytes();
        if uncommitted > 0 && uncommitted + bytes > core.options.uncommitted_bytes_max {
            return Err(Refusal::Overloaded);
        }
        Ok(())
    }

    /// Appends a change of members. One at a time, and none before this leader has committed an entry of its own:
    /// else two leaders could each count on a majority of which the other does not know.
    pub fn propose_membership(&mut self, core: &mut Core, next: Membership) -> Result<EntryId, Refusal> {
        if !self.is_settled(core) || core.log.commit() < self.noop {
            return Err(Refusal::MembershipBusy);
        }
        let id = core.append_own(Payload::Membership(Arc::new(next)));
        self.follow_membership(core, id.index);
        Ok(id)
    }

    pub fn transfer(&mut self, core: &mut Core, to: ReplicaId) -> Result<(), Refusal> {
        if to == core.id || !core.membership().voters.contains(&to) {
            return Err(Refusal::NotAVoter);
        }
        if self.transfer.as_ref().is_none_or(|transfer| transfer.to != to) {
            self.transfer = Some(Transfer { to, asked: false });
            // It has one election timeout to succeed.
            self.check_elapsed = 0;
        }
        core.log.release();
        self.hand_over(core);
        Ok(())
    }

    /// Asks the successor to stand for election, once it has everything.
    fn hand_over(&mut self, core: &mut Core) {
        let last = core.log.last().index;
        let Some(transfer) = &mut self.transfer else { return };
        let complete = self.peers.iter().any(|peer| peer.id == transfer.to && peer.matched == last);
        if complete && !transfer.asked {
            transfer.asked = true;
            let to = transfer.to;
            self.lease.void();
            core.send(to, Body::TimeoutNow);
        }
    }

    /// Takes a read in. False: too many wait.
    pub fn read(&mut self, core: &mut Core, read: Read) -> bool {
        if self.reads.len() >= core.options.reads_waiting_max {
            return false;
        }
        self.wake(core);
        self.reads.push(read);
        true
    }

    /// Before an entry of its own is committed, a leader does not know all that is.
    fn begin_reads(&mut self, core: &mut Core) {
        if core.log.commit() < self.noop || !self.reads.begin(core.log.commit()) {
            return;
        }
        if self.lease.holds() && core.options.lease_reads {
            return self.answer_reads(core, self.reads.round);
        }
        if core.options.is_broken(Broken::ReadWithoutQuorum) {
            return self.answer_reads(core, self.reads.round);
        }
        // A lease is renewed by heartbeats to all.
        let is_narrow = core.options.narrow_rounds
            && !core.options.lease_reads
            && !self.is_next_round_wide
            && self.has_quick_majority(core);
        if is_narrow { self.send_round(core, |peer| peer.is_quick) } else { self.heartbeat(core) }
    }

    /// Looks which round a majority has answered.
    fn confirm(&mut self, core: &mut Core) {
        let round = self.agreed(core, self.reads.round, |peer| peer.round);
        self.lease.confirmed(round, core.options.election_ticks);
        self.answer_reads(core, round);
    }

    fn answer_reads(&mut self, core: &mut Core, round: u64) {
        let (index, reads) = self.reads.confirmed(round);
        for (from, context) in reads {
            if from == core.id {
                core.out.reads.push(ReadReady { context, index });
            } else {
                core.send(from, Body::ReadIndexAnswer { context, index: Some(index) });
            }
        }
    }

    /// It leads no more: nobody will answer its reads.
    pub fn fail_reads(&mut self, core: &mut Core) {
        for (from, context) in self.reads.drain() {
            if from == core.id {
                core.out.reads_failed.push(context);
            } else {
                core.send(from, Body::ReadIndexAnswer { context, index: None });
            }
        }
    }

    /// Describes what is applied now, for a follower that needs a snapshot. What comes behind is kept for it.
    pub fn describe_snapshot(&mut self, core: &Core, to: ReplicaId, handle: u64) -> Option<Snapshot> {
        let index = core.log.applied();
        let id = core.log.id_at(index)?;
        let peer = self.peer(to).filter(|peer| matches!(peer.flow, Flow::Snapshot(_)))?;
        peer.snapshot_described(index);
        Some(Snapshot { id, membership: core.members.at(index).clone(), handle })
    }

    /// Sends the description of a snapshot whose bytes the follower has, or gets.
    pub fn send_snapshot(&mut self, core: &mut Core, to: ReplicaId, snapshot: Snapshot) {
        let peer = self.peer(to).filter(|peer| matches!(peer.flow, Flow::Snapshot(_)));
        if let Some(peer) = peer {
            peer.snapshot_sent(snapshot.id.index);
            core.send(to, Body::Install(Box::new(snapshot)));
        }
    }

    /// Entries behind this are still to go to a follower that is there.
    pub fn needed_from(&self) -> Index {
        self.peers.iter().filter(|peer| !peer.is_away).map(Progress::needs_from).min().unwrap_or(Index(u64::MAX))
    }
}
