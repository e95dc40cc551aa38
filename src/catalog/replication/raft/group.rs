//! One replica of a Raft group: what is fed to it, and how it changes roles.

use super::core::Core;
use super::duties::{Duties, Event, HardState, ReadReady, Snapshot, Write, WriteNumber};
use super::election::{Tally, Votes};
use super::entry::{Entry, EntryId, GroupId, Index, Payload, ReplicaId, Term};
use super::leader::Leader;
use super::log::Log;
use super::membership::{Change, Membership};
use super::message::{Body, Message};
use super::options::Options;
use super::refusal::Refusal;
use crate::base::ids::NodeId;
use crate::base::limits::RAFT_COMMAND_BYTES_MAX;
use crate::error::{Error, Result};
use bytes::Bytes;
use std::sync::Arc;

/// How much larger than wanted the log in memory may grow for followers that lag behind.
const KEPT_TIMES: usize = 4;
/// So many terms may have passed while a replica was away.
const TERMS_MISSED_MAX: u64 = 1 << 32;

/// One replica of one group. See [the module](super) for how it is driven.
#[derive(Debug)]
pub struct Group {
    pub(super) core: Core,
    pub(super) role: Role,
}

/// State that only one role has lives in that role.
#[derive(Debug)]
pub(super) enum Role {
    Follower,
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Box<Leader>),
}

/// What a driver has kept of a replica. A new group's replicas all begin with its first members at index 0.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    pub hard_state: HardState,
    /// The last entry that is no longer kept.
    pub base: EntryId,
    /// The members as of `base`.
    pub membership: Arc<Membership>,
    /// What follows `base`.
    pub entries: Vec<Entry>,
    /// Up to where the state has applied entries, durably; not before `base`.
    pub applied: Index,
}

/// A role, without its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// How a replica stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub role: RoleName,
    pub term: Term,
    pub vote: Option<ReplicaId>,
    pub leader: Option<ReplicaId>,
    pub base: EntryId,
    pub last: EntryId,
    pub durable: Index,
    pub commit: Index,
    pub applied: Index,
    pub asleep: bool,
    /// Bytes of the entries in memory.
    pub log_bytes: usize,
}

impl Stored {
    /// What is kept once a write is done. Entries that were cut off or replaced are gone.
    pub fn record(&mut self, write: &Write) {
        self.hard_state = write.hard_state;
        if let Some(snapshot) = &write.snapshot {
            self.entries.clear();
            self.base = snapshot.id;
            self.membership = snapshot.membership.clone();
            self.applied = snapshot.id.index;
        }
        let begin = write.truncate_from.or(write.entries.first().map(|entry| entry.id.index));
        if let Some(begin) = begin {
            self.entries.truncate(begin.0.saturating_sub(self.base.index.0 + 1) as usize);
        }
        self.entries.extend(write.entries.iter().cloned());
    }
}

impl Group {
    /// A replica as it was stored. The seed decides its election timeouts; each replica should have another.
    pub fn new(options: Arc<Options>, group: GroupId, id: ReplicaId, seed: u64, stored: Stored) -> Result<Group> {
        let mut before = stored.base.index;
        for entry in &stored.entries {
            if before.next() != entry.id.index {
                return Err(Error::corrupt(format!(
                    "raft group {}: entry {} follows {}",
                    group.0, entry.id.index.0, before.0
                )));
            }
            before = entry.id.index;
        }
        if !stored.membership.is_sound() {
            return Err(Error::corrupt(format!("raft group {}: its members make no sense", group.0)));
        }
        let members: Vec<_> = stored.entries.iter().filter_map(membership_of).collect();
        let log = Log::restored(stored.base, stored.entries, stored.hard_state.commit, stored.applied);
        let mut core = Core::new(options, group, id, log, stored.membership);
        members.into_iter().for_each(|(index, membership)| core.members.push(index, membership));
        // What is in the log was taken from a leader of its term.
        core.term = stored.hard_state.term.max(core.log.last().term);
        core.vote = stored.hard_state.vote.filter(|_| core.term == stored.hard_state.term);
        core.seed(seed);
        Ok(Group { core, role: Role::Follower })
    }

    /// Time passes.
    #[inline]
    pub fn tick(&mut self) {
        if self.core.asleep {
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            if !leader.tick(&mut self.core) {
                self.become_follower(self.core.term, None);
            }
            return;
        }
        self.core.elapsed += 1;
        self.core.contact = self.core.contact.saturating_add(1);
        if self.core.elapsed >= self.core.election_timeout {
            self.campaign();
        }
    }

    /// A message has come in.
    pub fn step(&mut self, message: Message) {
        if message.group != self.core.group || message.to != self.core.id || !message.is_sound() {
            return;
        }
        // Terms come one after the other. Whoever made the group take a very late one over would leave none for its elections.
        if message.term.0.saturating_sub(self.core.term.0) > TERMS_MISSED_MAX {
            return;
        }
        if message.term < self.core.term {
            return self.answer_earlier_term(&message);
        }
        if matches!(message.body, Body::PreVote { .. } | Body::Vote { transfer: false, .. }) && self.protects_leader() {
            // Whoever asks does not hear of the leader: it should.
            return self.wake();
        }
        if message.term > self.core.term {
            match message.body {
                Body::PreVote { .. } | Body::PreVoteAnswer { granted: true } => {}
                _ => self.become_follower(message.term, None),
            }
        }
        if message.body.is_of_leader() {
            self.step_from_leader(message);
        } else {
            self.step_from_other(message);
        }
    }

    fn protects_leader(&self) -> bool {
        let leads = matches!(self.role, Role::Leader(_)) && self.core.options.check_quorum;
        leads || self.core.protects_leader()
    }

    /// Tells the sender of the later term: a leader steps down, a candidate catches up.
    fn answer_earlier_term(&mut self, message: &Message) {
        match message.body {
            Body::PreVote { .. } => self.core.send(message.from, Body::PreVoteAnswer { granted: false }),
            Body::Vote { .. } => self.core.send(message.from, Body::VoteAnswer { granted: false }),
            _ if message.body.is_of_leader() => self.core.send(message.from, Body::HeartbeatAnswer { round: 0 }),
            _ => {}
        }
    }

    fn step_from_leader(&mut self, message: Message) {
        match self.role {
            // There is one leader a term, and it is this one: whoever says so is wrong.
            Role::Leader(_) => return,
            Role::Follower if self.is_appointed() && !self.is_following() => return,
            Role::Follower => {}
            Role::PreCandidate(_) | Role::Candidate(_) => self.become_follower(message.term, Some(message.from)),
        }
        let from = message.from;
        match message.body {
            Body::Append { previous, commit, everywhere, entries } => {
                self.core.everywhere = everywhere;
                self.core.on_append(from, previous, commit, entries);
            }
            Body::Heartbeat { commit, round } => self.core.on_heartbeat(from, commit, round),
            Body::Sleep { last } => self.core.on_sleep(from, last),
            Body::Install(snapshot) => self.core.on_install(from, snapshot),
            _ => {}
        }
    }

    fn step_from_other(&mut self, message: Message) {
        let from = message.from;
        match message.body {
            Body::PreVote { last } => self.core.on_pre_vote(from, message.term, last),
            Body::Vote { last, .. } => {
                self.core.asleep = false;
                self.core.on_vote(from, last);
            }
            Body::PreVoteAnswer { granted } => self.count_pre_vote(from, granted, message.term),
            Body::VoteAnswer { granted } => self.count_vote(from, granted),
            Body::TimeoutNow => {
                if matches!(self.role, Role::Follower) {
                    self.stand(true);
                }
            }
            Body::ReadIndex { context } => self.read_for(from, context),
            Body::ReadIndexAnswer { context, index } => match index {
                Some(index) => self.core.out.reads.push(ReadReady { context, index }),
                None => self.core.out.reads_failed.push(context),
            },
            body => self.step_answer(from, body),
        }
    }

    /// What only a leader expects.
    fn step_answer(&mut self, from: ReplicaId, body: Body) {
        let Role::Leader(leader) = &mut self.role else { return };
        let core = &mut self.core;
        match body {
            Body::AppendAccepted { last } => {
                leader.accepted(core, from, last);
                self.commit();
            }
            Body::AppendRefused { previous, hint } => {
                leader.wake(core);
                leader.refused(core, from, previous, hint);
            }
            Body::HeartbeatAnswer { round } => leader.answered(core, from, round),
            Body::Awake => leader.wake(core),
            _ => {}
        }
    }

    pub(super) fn become_follower(&mut self, term: Term, leader: Option<ReplicaId>) {
        if let Role::Leader(mut led) = std::mem::replace(&mut self.role, Role::Follower) {
            led.fail_reads(&mut self.core);
            self.core.log.release();
            self.core.out.events.push(Event::SteppedDown { term: self.core.term });
        }
        if term > self.core.term {
            self.core.enter_term(term);
        }
        self.core.asleep = false;
        self.core.set_leader(leader);
        self.core.reset_timer();
    }

    /// The election timeout is over: there is no leader, as far as this replica knows.
    fn campaign(&mut self) {
        self.core.reset_timer();
        self.core.set_leader(None);
        if !self.core.members.may_lead(self.core.id, self.core.log.commit()) {
            return self.wake_appointed_leader();
        }
        if !self.core.options.pre_vote {
            return self.stand(false);
        }
        self.role = Role::PreCandidate(Votes::default());
        self.core.ask_pre_votes();
        self.count_pre_vote(self.core.id, true, Term(self.core.term.0 + 1));
    }

    /// Stands for election in the next term.
    fn stand(&mut self, transfer: bool) {
        if !self.core.members.may_lead(self.core.id, self.core.log.commit()) {
            return;
        }
        self.core.asleep = false;
        self.core.reset_timer();
        self.core.set_leader(None);
        self.role = Role::Candidate(Votes::default());
        self.core.ask_votes(transfer);
    }

    fn count_pre_vote(&mut self, from: ReplicaId, granted: bool, term: Term) {
        let Role::PreCandidate(votes) = &mut self.role else { return };
        // A consent names the term that was asked about; one from an earlier candidacy does not count.
        if granted && term.0 != self.core.term.0 + 1 {
            return;
        }
        match votes.count(self.core.members.current(), from, granted) {
            Tally::Won => self.stand(false),
            Tally::Lost => self.become_follower(self.core.term, None),
            Tally::Open => {}
        }
    }

    fn count_vote(&mut self, from: ReplicaId, granted: bool) {
        let Role::Candidate(votes) = &mut self.role else { return };
        match votes.count(self.core.members.current(), from, granted) {
            Tally::Won => self.become_leader(),
            Tally::Lost => self.become_follower(self.core.term, None),
            Tally::Open => {}
        }
    }

    pub(super) fn become_leader(&mut self) {
        self.core.set_leader(Some(self.core.id));
        let leader = Leader::new(&mut self.core);
        self.core.out.events.push(Event::BecameLeader { term: self.core.term, noop: leader.noop });
        self.role = Role::Leader(Box::new(leader));
    }

    /// More may be committed than before.
    fn commit(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !leader.commit(&mut self.core) {
            return;
        }
        leader.leave_joint(&mut self.core);
        if leader.must_resign(&self.core) {
            leader.resign(&mut self.core);
            self.become_follower(self.core.term, None);
        }
    }

    fn leader(&mut self) -> Result<(&mut Leader, &mut Core), Refusal> {
        match &mut self.role {
            Role::Leader(leader) => {
                leader.wake(&mut self.core);
                Ok((leader, &mut self.core))
            }
            _ => Err(Refusal::NotLeader { leader: self.core.leader }),
        }
    }

    /// Appends a command. It may still be lost: it is done once an entry of this very id comes to be applied, and not
    /// done once another entry comes at its index.
    pub fn propose(&mut self, command: Bytes) -> Result<EntryId, Refusal> {
        let (leader, core) = self.leader()?;
        if command.len() > RAFT_COMMAND_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        leader.check_proposal(core, command.len())?;
        Ok(core.append_own(Payload::Command(command)))
    }

    /// The same for a command that is not worth messages and syncs of its own. It is sent and written with the next other entry,
    /// at [`Group::release`], or at the next tick. An appointed leader holds nothing back, because its followers are read.
    pub fn propose_held(&mut self, command: Bytes) -> Result<EntryId, Refusal> {
        let may_hold = !self.core.log.has_unwritten() && !self.is_appointed();
        let id = self.propose(command)?;
        if may_hold {
            self.core.log.hold();
        }
        Ok(id)
    }

    /// Has the next duties send and write the commands of [`Group::propose_held`].
    pub fn release(&mut self) {
        self.core.log.release();
    }

    /// Changes the members; more than one voter at once by way of a joint membership, which is left by itself.
    pub fn propose_membership(&mut self, changes: &[Change]) -> Result<EntryId, Refusal> {
        let (leader, core) = self.leader()?;
        leader.check_proposal(core, 0)?;
        let next = core.membership().changed(changes);
        leader.propose_membership(core, next?)
    }

    /// Asks up to where the state must have applied for a read to see all that was acknowledged before now.
    /// The answer comes with the duties, or never: whoever waits needs a deadline. A context is used once.
    pub fn read_index(&mut self, context: u64) {
        match self.core.leader {
            Some(leader) if leader == self.core.id => self.read_for(leader, context),
            Some(leader) => self.core.send(leader, Body::ReadIndex { context }),
            None => self.core.out.reads_failed.push(context),
        }
    }

    fn read_for(&mut self, from: ReplicaId, context: u64) {
        let taken = match &mut self.role {
            Role::Leader(leader) => leader.read(&mut self.core, (from, context)),
            _ => false,
        };
        if !taken && from == self.core.id {
            self.core.out.reads_failed.push(context);
        } else if !taken {
            self.core.send(from, Body::ReadIndexAnswer { context, index: None });
        }
    }

    /// Says what a monotonic clock shows, in ticks since any time. With leases, call it before [`Group::take`] and
    /// [`Group::lease_holds`] if ticks may have been missed.
    pub fn show_clock(&mut self, ticks: u64) {
        if let Role::Leader(leader) = &mut self.role {
            leader.lease.show_clock(ticks);
        }
    }

    /// Whether reads need no round of messages now. After reading, ask again: the process may have stood still.
    pub fn lease_holds(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if self.core.options.lease_reads && leader.lease.holds())
    }

    /// Lets another voter take over. Proposals are refused until it has, or for an election timeout at most.
    pub fn transfer_leadership(&mut self, to: ReplicaId) -> Result<(), Refusal> {
        let (leader, core) = self.leader()?;
        leader.transfer(core, to)
    }

    /// A write, and all before it, are durable.
    pub fn persisted(&mut self, number: WriteNumber) {
        let Some(last) = self.core.writes.persisted(number) else { return };
        self.core.log.durable_to(last);
        while let Some(message) = self.core.writes.release() {
            if message.term < self.core.term {
                // Nobody needs an answer of a term that is over, and what it says need not hold any longer.
            } else if message.to == self.core.id {
                self.step(message);
            } else {
                self.core.out.messages.push(message);
            }
        }
        self.commit();
    }

    /// The state has applied everything up to here.
    pub fn applied(&mut self, index: Index) {
        self.core.log.applied_to(index);
        let keep = self.needed_from();
        self.core.log.shrink(self.core.options.log_bytes_max, keep);
        self.core.log.shrink(self.core.options.spread_bytes_max, keep.min(self.core.everywhere));
    }

    /// Entries behind this should not be let go: a follower that is there is about to get them.
    pub fn needed_from(&self) -> Index {
        match &self.role {
            Role::Leader(leader) if self.core.log.bytes() <= KEPT_TIMES * self.core.options.log_bytes_max => {
                leader.needed_from()
            }
            _ => Index(u64::MAX),
        }
    }

    /// Lets go of applied entries up to `to`, as far as they are durable. Gives the place, not behind `to`, up to which a
    /// driver may let go of them on disk, and the members as of it, which it keeps instead. `None` while a snapshot is being
    /// written: until it is durable, what it replaces must stay.
    pub fn compact(&mut self, to: Index) -> Option<(EntryId, Arc<Membership>)> {
        self.core.log.compact(to);
        let beginning = self.core.log.let_go(to);
        self.core.members.compact(beginning.index);
        let is_durable = beginning.index <= self.core.log.durable();
        is_durable.then(|| (beginning, self.core.members.at(beginning.index).clone()))
    }

    /// Answers [`Duties::snapshots_wanted`]: the driver makes a snapshot of what it has applied now. What comes behind is
    /// kept for the follower, within bounds. `None`: it does not need one any more.
    pub fn describe_snapshot(&mut self, to: ReplicaId, handle: u64) -> Option<Snapshot> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.describe_snapshot(&self.core, to, handle)
    }

    /// The bytes of a snapshot have gone to a follower, or go along with the message that comes with the next duties.
    pub fn send_snapshot(&mut self, to: ReplicaId, snapshot: Snapshot) {
        if let Role::Leader(leader) = &mut self.role {
            leader.send_snapshot(&mut self.core, to, snapshot);
        }
    }

    /// Whether a snapshot was taken in that the driver has not been told to write yet.
    pub fn installs_snapshot(&self) -> bool {
        self.core.installs()
    }

    /// A snapshot for a follower has arrived there, or has failed or could not be made.
    pub fn snapshot_done(&mut self, to: ReplicaId, arrived: bool) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(to)
        {
            peer.snapshot_done(arrived);
        }
    }

    /// Lets another replica stand first, even if that was begun a while later. Holds until this one hears of a leader or votes.
    pub fn hold_back(&mut self) {
        const TIMEOUTS: u32 = 5;
        self.core.election_timeout += TIMEOUTS * self.core.options.election_ticks;
    }

    /// A node is held for dead: a sleeping group that misses it wakes, and nobody waits for a leader there any longer.
    pub fn node_dead(&mut self, node: NodeId) {
        if matches!(self.role, Role::Leader(_)) {
            if self.core.asleep && self.core.membership().replicas().any(|id| id.node == node) {
                self.wake();
            }
        } else if self.core.leader.is_some_and(|leader| leader.node == node) && !self.core.hears_leader() {
            // The nodes have waited already; what is left of the timeout only spreads the candidates.
            self.core.asleep = false;
            self.core.set_leader(None);
            self.core.reset_timer();
            self.core.elapsed = self.core.options.election_ticks;
        }
    }

    /// Wakes a sleeping group: a leader tells its followers, a follower its leader.
    pub fn wake(&mut self) {
        match (&mut self.role, self.core.leader) {
            (Role::Leader(leader), _) => leader.wake(&mut self.core),
            (_, Some(leader)) if self.core.asleep => {
                self.core.asleep = false;
                // It is not known whether the leader still lives: from now on it counts as missed.
                self.core.elapsed = self.core.elapsed.max(2 * self.core.options.heartbeat_ticks + 1);
                self.core.send(leader, Body::Awake);
            }
            _ => self.core.asleep = false,
        }
    }

    /// Gives out what is to be done, into duties that are empty. Tells whether there is anything.
    pub fn take(&mut self, duties: &mut Duties) -> bool {
        if let Role::Leader(leader) = &mut self.role {
            leader.flush(&mut self.core);
        }
        if !self.core.has_duties() {
            return false;
        }
        self.core.take(duties);
        true
    }

    /// Whether it sleeps: ticks do nothing, and nothing waits to be done that was not fed since.
    #[inline]
    pub fn is_asleep(&self) -> bool {
        self.core.asleep
    }

    /// How it stands.
    pub fn status(&self) -> Status {
        let core = &self.core;
        let role = match self.role {
            Role::Follower => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        };
        Status {
            role,
            term: core.term,
            vote: core.vote,
            leader: core.leader,
            base: core.log.base(),
            last: core.log.last(),
            durable: core.log.durable(),
            commit: core.log.commit(),
            applied: core.log.applied(),
            asleep: core.asleep,
            log_bytes: core.log.bytes(),
        }
    }

    /// The members in force.
    pub fn membership(&self) -> &Arc<Membership> {
        self.core.membership()
    }

    /// Ticks after which it stands for election if it hears nothing.
    pub fn election_timeout(&self) -> u32 {
        self.core.election_timeout
    }
}

fn membership_of(entry: &Entry) -> Option<(Index, Arc<Membership>)> {
    match &entry.payload {
        Payload::Membership(membership) => Some((entry.id.index, membership.clone())),
        _ => None,
    }
}
