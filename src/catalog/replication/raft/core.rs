//! What a replica has in every role: its term and vote, its log, its members, its timer, and what waits to be given out.

use super::appointed::Appointed;
use super::duties::{Duties, Event, HardState, Snapshot, Write};
use super::entry::{Entry, EntryId, GroupId, Index, Payload, ReplicaId, Term};
use super::log::{Log, Mismatch};
use super::membership::{History, Membership};
use super::message::{Body, Message};
use super::options::{Broken, Options};
use super::random::Random;
use super::write::Writes;
use std::sync::Arc;

/// See the module.
#[derive(Debug)]
pub(super) struct Core {
    pub options: Arc<Options>,
    pub group: GroupId,
    pub id: ReplicaId,
    pub term: Term,
    pub vote: Option<ReplicaId>,
    pub leader: Option<ReplicaId>,
    pub log: Log,
    pub members: History,
    /// `None` in a group that elects its leaders.
    pub appointed: Option<Appointed>,
    pub writes: Writes,
    /// Up to here all replicas have the log, as far as is known: only a newcomer will ask for it.
    pub everywhere: Index,
    /// Ticks since the leader was heard of, a vote was given, or an election began.
    pub elapsed: u32,
    /// Ticks since a leader was heard of: what leases rest upon.
    pub contact: u32,
    pub election_timeout: u32,
    pub asleep: bool,
    random: Random,
    /// Term or vote differ from what was given out to be written.
    hard_state_changed: bool,
    /// A snapshot to be installed with the next write.
    install: Option<Box<Snapshot>>,
    /// What the driver is to do, besides what the log and the writes know.
    pub out: Duties,
}

impl Core {
    pub fn new(options: Arc<Options>, group: GroupId, id: ReplicaId, log: Log, base: Arc<Membership>) -> Core {
        Core {
            options,
            group,
            id,
            term: Term(0),
            vote: None,
            leader: None,
            log,
            appointed: Appointed::of(&base),
            members: History::new(base),
            writes: Writes::default(),
            everywhere: Index(0),
            elapsed: 0,
            // Before a crash it may have promised to elect nobody for a while.
            contact: 0,
            election_timeout: 0,
            asleep: false,
            random: Random::new(0),
            hard_state_changed: false,
            install: None,
            out: Duties::default(),
        }
    }

    pub fn seed(&mut self, seed: u64) {
        self.random = Random::new(seed);
        self.reset_timer();
    }

    pub fn reset_timer(&mut self) {
        self.elapsed = 0;
        let base = self.options.election_ticks;
        self.election_timeout = base + self.random.below(u64::from(base)) as u32;
    }

    /// Whether there was a leader recently enough that nobody may take its place.
    pub fn protects_leader(&self) -> bool {
        let heard = self.leader.is_some() && self.elapsed < self.options.election_ticks;
        let promised = self.options.lease_reads && self.contact < self.options.election_ticks;
        self.options.check_quorum && (heard || promised)
    }

    /// Whether it is awake and did not miss more than one heartbeat of its leader.
    pub fn hears_leader(&self) -> bool {
        !self.asleep && self.elapsed <= 2 * self.options.heartbeat_ticks
    }

    /// Moves to a term, in which no vote was given.
    pub fn enter_term(&mut self, term: Term) {
        debug_assert!(term > self.term);
        self.term = term;
        self.vote = None;
        self.hard_state_changed = true;
    }

    pub fn vote_for(&mut self, id: ReplicaId) {
        if self.vote != Some(id) {
            self.vote = Some(id);
            self.hard_state_changed = true;
        }
    }

    /// A leader of this term was heard of.
    pub fn hear_leader(&mut self, leader: ReplicaId) {
        self.elapsed = 0;
        self.contact = 0;
        self.asleep = false;
        self.set_leader(Some(leader));
    }

    pub fn set_leader(&mut self, leader: Option<ReplicaId>) {
        if self.leader != leader {
            self.leader = leader;
            if leader != Some(self.id) {
                self.out.events.push(Event::Follows { term: self.term, leader });
            }
        }
    }

    pub fn membership(&self) -> &Arc<Membership> {
        self.appointed.as_ref().map_or(self.members.current(), |appointed| &appointed.members)
    }

    /// Adds an entry of this term behind the last.
    pub fn append_own(&mut self, payload: Payload) -> EntryId {
        let id = EntryId { term: self.term, index: self.log.last().index.next() };
        self.note_membership(id.index, &payload);
        self.log.append(Entry { id, payload });
        id
    }

    fn note_membership(&mut self, index: Index, payload: &Payload) {
        if let Payload::Membership(membership) = payload {
            self.members.push(index, membership.clone());
            self.out.events.push(Event::MembershipChanged(membership.clone()));
        }
    }

    /// Takes over a leader's entries, and the members among them.
    pub fn merge(&mut self, previous: EntryId, entries: Vec<Entry>) -> Result<Index, Mismatch> {
        let members = entries.iter().filter(|entry| matches!(entry.payload, Payload::Membership(_)));
        let members: Vec<Entry> = members.cloned().collect();
        let (agreed, changed) = self.log.merge(previous, entries)?;
        if let Some(from) = changed {
            self.writes.truncate(from.previous());
            let taken_back = self.members.truncate(from);
            let fresh = members.iter().filter(|entry| entry.id.index >= from);
            let added = fresh.map(|entry| self.note_membership(entry.id.index, &entry.payload)).count();
            if taken_back && added == 0 {
                self.out.events.push(Event::MembershipChanged(self.members.current().clone()));
            }
        }
        Ok(agreed)
    }

    /// Replaces the log by a snapshot.
    pub fn install(&mut self, snapshot: Box<Snapshot>) {
        self.log.reset(snapshot.id);
        self.writes.truncate(Index(0));
        self.members = History::new(snapshot.membership.clone());
        self.out.events.push(Event::MembershipChanged(snapshot.membership.clone()));
        self.install = Some(snapshot);
    }

    /// Sends at once: for what promises nothing that a crash could take back.
    pub fn send(&mut self, to: ReplicaId, body: Body) {
        self.send_in(self.term, to, body);
    }

    /// Sends with another term than the own.
    pub fn send_in(&mut self, term: Term, to: ReplicaId, body: Body) {
        self.out.messages.push(Message { group: self.group, from: self.id, to, term, body });
    }

    /// Sends once everything up to now is durable.
    pub fn send_when_durable(&mut self, to: ReplicaId, body: Body) {
        if self.options.is_broken(Broken::AckBeforeDurable) && to != self.id {
            return self.send(to, body);
        }
        let unwritten = self.has_unwritten();
        if !unwritten && self.writes.is_settled() {
            return self.send(to, body);
        }
        let message = Message { group: self.group, from: self.id, to, term: self.term, body };
        self.writes.hold(message, unwritten);
    }

    /// Whether a snapshot waits to be given out for writing.
    pub fn installs(&self) -> bool {
        self.install.is_some()
    }

    fn has_unwritten(&self) -> bool {
        self.hard_state_changed || self.install.is_some() || self.log.has_unwritten()
    }

    pub fn has_duties(&self) -> bool {
        self.has_unwritten() || self.log.has_unapplied() || !self.out.is_empty()
    }

    pub fn take(&mut self, duties: &mut Duties) {
        duties.messages.append(&mut self.out.messages);
        duties.reads.append(&mut self.out.reads);
        duties.reads_failed.append(&mut self.out.reads_failed);
        duties.snapshots_wanted.append(&mut self.out.snapshots_wanted);
        duties.events.append(&mut self.out.events);
        if self.has_unwritten() {
            duties.write = Some(self.take_write());
        }
        self.log.take_committed(self.options.apply_bytes_max, &mut duties.apply);
    }

    fn take_write(&mut self) -> Write {
        let (truncate_from, entries) = self.log.take_unwritten();
        let number = self.writes.begin(self.log.last().index);
        let hard_state = HardState { term: self.term, vote: self.vote, commit: self.log.commit() };
        let hard_state = match self.options.is_broken(Broken::VotesNotPersisted) {
            true => HardState { vote: None, ..hard_state },
            false => hard_state,
        };
        self.hard_state_changed = false;
        Write { number, hard_state, snapshot: self.install.take(), truncate_from, entries }
    }

    /// Falls asleep, and gives memory back.
    pub fn sleep(&mut self) {
        self.asleep = true;
        self.out.messages.shrink_to(8);
        self.log.release_memory();
        self.writes.release_memory();
    }
}
