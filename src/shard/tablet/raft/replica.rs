//! One replica of a tablet: its Raft group, and the state that the group's entries make.
//!
//! While it follows, entries are applied to a [`Follower`]; while it leads, transactions run here and the group tells their
//! journal how far it has come. It begins to lead when its first own entry is applied: then everything that was ever
//! acknowledged is, too.

use super::{
    arrive::{Arrival, Slot},
    hearsay::Witnesses,
    integrity::Integrity,
    space::Unwritten,
};
use crate::{
    base::{ids::TabletId, limits, sqlstate::SqlState, time::Timestamp},
    cluster::proto::LeaderState,
    env::signal::Signal,
    error::{Error, Result},
    replication::raft::{self, Entry, EntryId, Group, Index, Payload, ReplicaId, Term},
    storage::{
        log::LogPosition,
        lsm::{Backlog, Imaging, Lsm},
    },
    tablet::leader::Appointment,
    txn::{self, Common, Follower, Journal, Replicated, Transactions},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    mem,
    rc::Rc,
    time::Duration,
};

/// See the module.
pub struct Replica {
    pub tablet: TabletId,
    pub id: ReplicaId,
    pub group: RefCell<Group>,
    /// Present in a leader-follower tablet.
    pub appointment: Option<Rc<Appointment>>,
    pub integrity: Integrity,
    /// Writes that the log has had no room for, oldest first.
    pub(super) deferred: RefCell<VecDeque<Unwritten>>,
    /// Reads the tree while it follows.
    reader: RefCell<Option<Transactions>>,
    role: RefCell<Role>,
    /// The term that it led last, with the journal of then, while somebody may wait there.
    past: RefCell<Option<(Term, Rc<Replicated>)>>,
    /// Index up to which entries are applied.
    applied: Cell<u64>,
    /// The first own entry of a leader that does not serve yet.
    elected: Cell<Option<(Term, Index)>>,
    /// The term of the entry before that one.
    previous_term: Cell<Option<Term>>,
    /// The transactions that it will begin to serve with.
    inherited: RefCell<Option<LeaderState>>,
    /// It should lead nothing: it hands the tablet over with its open transactions, and declines offers.
    pub must_yield: Cell<bool>,
    reads: RefCell<Reads>,
    /// Where in the core's log writes begin, by the index of their first entry.
    pub placed: RefCell<VecDeque<(u64, LogPosition)>>,
    /// Entries up to this index were truncated from the core's log.
    truncated: Cell<u64>,
    /// It gets ready to serve.
    pub is_preparing: Cell<bool>,
    pub witnesses: RefCell<Witnesses>,
    /// Which folder its tree is in.
    pub slot: Cell<Slot>,
    /// What has come of a snapshot.
    pub arrival: RefCell<Option<Arrival>>,
    /// Something is done to the folder in which snapshots arrive.
    pub is_receiving: Cell<bool>,
    received: Signal,
    /// Time is made to pass for it.
    pub is_awake: Cell<bool>,
    /// It is in the driver's queue.
    pub is_queued: Cell<bool>,
    /// It is among those that were asked for something lately.
    pub is_used: Cell<bool>,
    /// Of a private group: its multi-leader replica has the data to answer reads.
    pub is_readable: Cell<bool>,
    /// It may be read at closed timestamps (`reads.rs`).
    pub(super) serves_closed_reads: Cell<bool>,
    /// When it was first looked after without knowing of a leader, of late.
    leaderless: Cell<Option<Duration>>,
}

enum Role {
    Following(Box<Follower>),
    Leading {
        transactions: Transactions,
        journal: Rc<Replicated>,
        term: Term,
    },
    /// Its tree could not be opened. It skips the entries, which the core's log keeps, until it gets another tree.
    Missing,
    /// For the moment of a change.
    Changing,
}

/// Reads that wait until it is certain that this replica leads.
#[derive(Default)]
struct Reads {
    next_context: u64,
    /// They share the next round.
    gathering: Option<Rc<Round>>,
    under_way: BTreeMap<u64, Rc<Round>>,
    /// Answered, and waiting for entries to be applied.
    ready: Vec<(Index, Rc<Round>)>,
}

/// One round of messages for any number of reads.
#[derive(Default)]
struct Round {
    outcome: Cell<Option<bool>>,
    over: Signal,
}

impl Round {
    fn end(&self, confirmed: bool) {
        self.outcome.set(Some(confirmed));
        self.over.set();
    }
}

impl Replica {
    /// A replica that follows.
    pub fn new(tablet: TabletId, id: ReplicaId, group: Group, follower: Option<Follower>, slot: Slot) -> Replica {
        if let Some(follower) = follower.as_ref().filter(|_| group.is_appointed()) {
            follower.limit_horizon(Timestamp::MIN);
        }
        Replica {
            tablet,
            id,
            applied: Cell::new(group.status().applied.0),
            appointment: group.is_appointed().then(Rc::default),
            reader: RefCell::default(),
            group: RefCell::new(group),
            role: RefCell::new(follower.map_or(Role::Missing, |follower| Role::Following(Box::new(follower)))),
            integrity: Integrity::default(),
            deferred: RefCell::default(),
            past: RefCell::default(),
            elected: Cell::new(None),
            previous_term: Cell::new(None),
            inherited: RefCell::default(),
            must_yield: Cell::new(false),
            reads: RefCell::default(),
            placed: RefCell::default(),
            truncated: Cell::new(0),
            is_preparing: Cell::new(false),
            witnesses: RefCell::default(),
            slot: Cell::new(slot),
            arrival: RefCell::default(),
            is_receiving: Cell::new(false),
            received: Signal::new(),
            is_awake: Cell::new(false),
            is_queued: Cell::new(false),
            is_used: Cell::new(false),
            is_readable: Cell::new(super::placed_incarnation(id.incarnation) == 0),
            serves_closed_reads: Cell::new(false),
            leaderless: Cell::new(None),
        }
    }

    /// The transactions, while it leads and serves.
    pub fn transactions(&self) -> Option<Transactions> {
        match &*self.role.borrow() {
            Role::Leading { transactions, .. } => Some(transactions.clone()),
            Role::Following(_) | Role::Missing | Role::Changing => None,
        }
    }

    /// The term that it leads.
    pub fn leads(&self) -> Option<Term> {
        match &*self.role.borrow() {
            Role::Leading { term, .. } => Some(*term),
            Role::Following(_) | Role::Missing | Role::Changing => None,
        }
    }

    /// Housekeeping of the tree, while it follows; who leads is looked after with its transactions.
    pub fn tend(&self, now: Duration) {
        let since = self.leaderless.get().unwrap_or(now);
        self.leaderless.set((!self.has_leader()).then_some(since));
        let limit = self.appointment.as_ref();
        let limit = limit.and_then(|it| it.horizon_limit(&self.group.borrow(), self.newest_commit(), now));
        match &*self.role.borrow() {
            Role::Following(follower) => {
                limit.into_iter().for_each(|limit| follower.limit_horizon(limit));
                follower.tick();
            }
            Role::Leading { transactions, .. } => limit.into_iter().for_each(|limit| transactions.limit_horizon(limit)),
            Role::Missing | Role::Changing => {}
        }
    }

    /// The timestamp of the latest commit that is applied.
    pub fn newest_commit(&self) -> Timestamp {
        self.lsm().map_or(Timestamp::MIN, |lsm| lsm.newest_commit())
    }

    /// Whether it follows, and has applied the decision of every transaction that it has seen prepare.
    pub fn has_decided_all(&self) -> bool {
        matches!(&*self.role.borrow(), Role::Following(follower) if !follower.has_prepared())
    }

    /// What the applied entries say of a transaction, while it follows.
    pub(super) fn applied_outcome(&self, transaction: crate::base::ids::TransactionId) -> Option<crate::txn::Outcome> {
        if let Role::Following(follower) = &*self.role.borrow() { Some(follower.outcome(transaction)) } else { None }
    }

    /// Its tree for reading, while it follows.
    pub fn reader(&self, common: &Common) -> Option<Transactions> {
        let Role::Following(follower) = &*self.role.borrow() else { return None };
        Some(self.reader.borrow_mut().get_or_insert_with(|| follower.reader(common)).clone())
    }

    fn has_leader(&self) -> bool {
        self.group.borrow().status().leader.is_some()
    }

    /// Since when it knows of no leader.
    pub fn leaderless_since(&self) -> Option<Duration> {
        self.leaderless.get().filter(|_| !self.has_leader())
    }

    /// Keeps decisions beside the log; whether there are new ones, so that the tree's attachment has to be flushed.
    pub fn carry_decided(&self) -> bool {
        match &*self.role.borrow() {
            Role::Leading { transactions, .. } => transactions.carry_decided(),
            Role::Following(follower) => follower.carry_decided(),
            Role::Missing | Role::Changing => false,
        }
    }

    /// The tree below.
    pub fn lsm(&self) -> Option<Lsm> {
        match &*self.role.borrow() {
            Role::Leading { transactions, .. } => Some(transactions.lsm().clone()),
            Role::Following(follower) => Some(follower.lsm().clone()),
            Role::Missing | Role::Changing => None,
        }
    }

    /// Begins to make an image of what is applied, and gives the index that this is; `None` amid a change of roles.
    pub fn image(&self) -> Option<(Index, Imaging)> {
        match &*self.role.borrow() {
            Role::Leading { transactions, .. } => {
                let (position, imaging) = transactions.image();
                Some((Index(position.0), imaging))
            }
            Role::Following(follower) => {
                let applied = self.applied.get();
                Some((Index(applied), follower.image(LogPosition(applied))))
            }
            Role::Missing | Role::Changing => None,
        }
    }

    /// Whether there is something to look after although its group may sleep: what transactions hold, or work that the tree has
    /// not got to yet, or cannot do.
    pub fn is_busy(&self) -> bool {
        self.transactions().is_some_and(|transactions| transactions.holds_anything())
            || self.lsm().is_some_and(|lsm| lsm.backlog() != Backlog::default())
            || self.is_full()
    }

    /// Whether its tree cannot be written out now: there is no room on the disk.
    pub fn is_full(&self) -> bool {
        self.lsm().is_some_and(|lsm| lsm.failure().is_some())
    }

    /// Index up to which entries are applied.
    pub fn applied(&self) -> u64 {
        self.applied.get()
    }

    /// Index up to which the tree has everything that entries said, durably.
    pub fn applied_durably(&self) -> u64 {
        let needed = match &*self.role.borrow() {
            Role::Leading { transactions, .. } => transactions.needed_from(),
            Role::Following(follower) => follower.needed_from(),
            Role::Missing | Role::Changing => Some(LogPosition::default()),
        };
        needed
            .map_or(u64::MAX, |position| position.0)
            .min(self.applied.get())
            .min(self.integrity.transfers.needed_from())
    }

    /// Applies committed entries, in order.
    pub fn apply(&self, entries: &[Entry]) -> Result<()> {
        let Some(last) = entries.last().map(|entry| entry.id.index) else { return Ok(()) };
        match &mut *self.role.borrow_mut() {
            Role::Following(follower) => {
                for entry in entries {
                    if let Payload::Command(bytes) = &entry.payload {
                        follower.apply(LogPosition(entry.id.index.0), bytes)?;
                    }
                    self.tell_past(entry.id);
                }
            }
            Role::Leading { transactions, journal, .. } => {
                journal.keep(last.0);
                transactions.apply_durable();
            }
            Role::Missing => {}
            Role::Changing => return Err(Error::internal("entries came amid a change of roles")),
        }
        self.integrity.transfers.retain(entries);
        self.group.borrow_mut().applied(last);
        self.applied_to(last);
        Ok(())
    }

    /// An entry is there to stay: whoever waits since this replica led hears whether it is the one.
    fn tell_past(&self, id: EntryId) {
        let mut past = self.past.borrow_mut();
        match &*past {
            Some((term, journal)) if *term == id.term => journal.keep(id.index.0),
            // Of that term there will be no more.
            Some((_, journal)) => {
                journal.lose();
                *past = None;
            }
            None => {}
        }
    }

    fn applied_to(&self, last: Index) {
        self.applied.set(last.0);
        let mut reads = self.reads.borrow_mut();
        reads.ready.retain(|(index, round)| {
            let waits = *index > last;
            if !waits {
                round.end(true);
            }
            waits
        });
    }

    /// Whether all of a snapshot is here.
    pub fn has_arrived(&self, wanted: u64) -> bool {
        self.arrival.borrow().as_ref().is_some_and(|arrival| arrival.is_ready(wanted))
    }

    /// Has a snapshot that has arrived take the state's place, and notes in it where that is. Gives the old state, which is
    /// needed until this is durable.
    pub fn install(&self, snapshot: &mut raft::Snapshot) -> Result<Option<Box<Follower>>> {
        let (Some(Arrival::Ready { follower, .. }), None) = (self.arrival.take(), self.leads()) else {
            return Err(Error::internal("a snapshot is to be installed that is not here, or by who leads"));
        };
        let old = self.replace_tree(follower);
        self.end_past();
        snapshot.handle = self.slot.get().0;
        self.placed.borrow_mut().clear();
        self.applied_to(snapshot.id.index);
        Ok(old)
    }

    /// Switches a replica that does not lead to the tree in its other folder. Nothing arrives until the old one is cleared.
    pub(super) fn replace_tree(&self, follower: Box<Follower>) -> Option<Box<Follower>> {
        if self.appointment.is_some() {
            follower.limit_horizon(Timestamp::MIN);
        }
        self.reader.take().iter().for_each(Transactions::close_reader);
        self.integrity.transfers.cancel();
        self.is_receiving.set(true);
        self.slot.set(self.slot.get().other());
        let Role::Following(old) = self.role.replace(Role::Following(follower)) else { return None };
        // Its last readers must not mark the new tree as damaged.
        old.lsm().on_damage(Rc::new(|error: Error| Error::damaged_replica(&error)));
        Some(old)
    }

    /// Whether it has writes that the log has had no room for.
    pub(super) fn is_stalled(&self) -> bool {
        !self.deferred.borrow().is_empty()
    }

    /// Nothing is done any more to the folder in which snapshots arrive.
    pub fn end_receiving(&self) {
        self.is_receiving.set(false);
        self.received.set();
    }

    /// Waits until nothing is done to its folders but by its own tree; what has come of a snapshot is of no use after this.
    pub async fn stop_receiving(&self) {
        while self.is_receiving.get() {
            self.received.wait().await;
        }
        self.arrival.take();
    }

    /// Makes time pass, unless the group sleeps.
    pub fn tick(&self) -> bool {
        let mut group = self.group.borrow_mut();
        let is_awake = !group.is_asleep();
        // Each candidacy would defer one more write.
        if is_awake && (!self.is_stalled() || group.status().role == raft::RoleName::Leader) {
            group.tick();
        }
        is_awake
    }

    /// Was elected; serves once its first own entry is applied.
    pub fn elected(&self, term: Term, noop: Index) {
        self.elected.set(Some((term, noop)));
        self.previous_term.set(self.group.borrow().term_at(Index(noop.0.saturating_sub(1))));
        self.inherited.take();
    }

    /// Whether it was elected, and no leader has served since that of `previous`. A Raft leader commits an entry before it serves. An
    /// appointed leader's entries can be lost, so there the terms must follow each other.
    pub fn follows_directly(&self, previous: Term) -> bool {
        let is_next = |(term, _): (Term, Index)| self.appointment.is_none() || term.0 == previous.0 + 1;
        self.previous_term.get() == Some(previous) && self.elected.get().is_some_and(is_next)
    }

    /// Takes the transactions of the leader of `previous`, if it follows that directly and has all its records.
    pub fn inherit(&self, previous: Term, state: LeaderState) {
        if self.follows_directly(previous) && self.elected.get().is_some_and(|(_, noop)| state.last_index < noop.0) {
            self.inherited.replace(Some(state));
        }
    }

    /// Whether it has been elected and everything before is applied: it may serve.
    pub fn may_lead(&self) -> Option<Term> {
        self.elected.get().filter(|(_, noop)| noop.0 <= self.applied.get()).map(|(term, _)| term)
    }

    /// Begins to serve in a term, if it still may. `proposer` is how records get to the group.
    pub fn lead(&self, term: Term, common: &Common, proposer: Box<dyn txn::Group>) {
        if self.may_lead() != Some(term) {
            return;
        }
        self.elected.set(None);
        let mut role = self.role.borrow_mut();
        match mem::replace(&mut *role, Role::Changing) {
            Role::Following(follower) => {
                let journal = Replicated::new(self.applied.get(), proposer);
                // Records may be proposed meanwhile: nothing that does so looks at the role.
                let records = Journal::Replicated(journal.clone());
                let transactions = match self.inherited.take() {
                    Some(inherited) => (*follower).succeed(common, records, inherited),
                    None if term == Term(1) => (*follower).lead_first(common, records),
                    None => (*follower).lead(common, records),
                };
                *role = Role::Leading { transactions, journal, term };
            }
            other => *role = other,
        }
    }

    /// Leads no more, or will not. If it did, this gives its journal: some may wait for records of which it is not known whether
    /// they are there to stay, so end it when they have waited for long enough.
    pub fn step_down(&self) -> Option<Rc<Replicated>> {
        self.elected.set(None);
        // The group forgets them; whoever waits asks again.
        let rounds = mem::take(&mut self.reads.borrow_mut().under_way);
        rounds.into_values().for_each(|round| round.end(false));
        let mut role = self.role.borrow_mut();
        match mem::replace(&mut *role, Role::Changing) {
            Role::Leading { transactions, journal, term } => {
                self.appointment.iter().for_each(|appointment| appointment.step_down(&transactions));
                *role = Role::Following(Box::new(transactions.step_down()));
                self.end_past();
                self.past.replace(Some((term, journal.clone())));
                Some(journal)
            }
            other => {
                *role = other;
                None
            }
        }
    }

    /// Takes no part any more.
    pub fn retire(&self) {
        self.step_down();
        self.end_past();
        self.reader.take().iter().for_each(Transactions::close_reader);
    }

    /// Lets those go who wait for records of when it led.
    fn end_past(&self) {
        if let Some((_, journal)) = self.past.take() {
            journal.end();
        }
    }

    /// Takes the reads that gathered since the last time into a round.
    pub fn begin_reads(&self) {
        let begun = {
            let mut reads = self.reads.borrow_mut();
            let Some(round) = reads.gathering.take() else { return };
            reads.next_context += 1;
            let context = reads.next_context;
            reads.under_way.insert(context, round);
            context
        };
        self.group.borrow_mut().read_index(begun);
    }

    /// Reads that may be answered, or must be asked again.
    pub fn end_reads(&self, ready: &[raft::ReadReady], failed: &[u64]) {
        let mut reads = self.reads.borrow_mut();
        for read in ready {
            let Some(round) = reads.under_way.remove(&read.context) else { continue };
            if read.index.0 <= self.applied.get() {
                round.end(true);
            } else {
                reads.ready.push((read.index, round));
            }
        }
        for context in failed {
            if let Some(round) = reads.under_way.remove(context) {
                round.end(false);
            }
        }
    }

    /// Joins the next round of reads; give the driver a push.
    pub fn join_round(&self) -> Result<Reading> {
        let mut reads = self.reads.borrow_mut();
        if reads.under_way.len() >= limits::READ_ROUNDS_MAX {
            let message = "too many reads wait for the replicas of a tablet";
            return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, message));
        }
        Ok(Reading(reads.gathering.get_or_insert_default().clone()))
    }

    /// Where the core's log is needed from, for entries behind `index`; `None`: not at all.
    pub fn needs_log_from(&self, index: u64) -> Option<LogPosition> {
        let (placed, index) = (self.placed.borrow(), index.max(self.truncated.get()));
        let write = placed.iter().rposition(|(first, _)| *first <= index + 1).unwrap_or(0);
        placed.get(write).map(|(_, position)| *position)
    }

    /// Forgets where entries up to `index` are.
    pub fn forget_placed(&self, index: u64) {
        self.truncated.set(index);
        let mut placed = self.placed.borrow_mut();
        while placed.get(1).is_some_and(|(next, _)| *next <= index + 1) {
            placed.pop_front();
        }
    }
}

/// A place in a round of reads.
pub struct Reading(Rc<Round>);

impl Reading {
    /// Resolves when the round is over: whether this replica led all the while.
    pub async fn confirmed(&self) -> bool {
        loop {
            if let Some(outcome) = self.0.outcome.get() {
                return outcome;
            }
            self.0.over.wait().await;
        }
    }
}
