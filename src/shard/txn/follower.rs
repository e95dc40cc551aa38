//! The state of transactions as their records tell it: what a restart reads, and what a replica that does not lead keeps.
//!
//! Records are applied in order, each when it is there to stay. What they add up to at any moment is the tree, prepared
//! transactions with and without a decision, and provisional versions of transactions that are still open. From there a
//! replica can lead ([`Follower::lead`]), and to there it goes back ([`Transactions::step_down`]).
//!
//! Invariants: to apply a record again, or one whose writes are in tables already, does no harm; a record that cannot be
//! decoded is an error and never skipped; nothing is written to any journal here.

use super::{
    Changes, Common, Journal, Transactions,
    attachment::{Attachment, Retained},
    guard::CachedOwnership,
    record::{Decision, Record, Writes},
    spill::pairs,
    state::State,
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        time::Timestamp,
    },
    cluster::proto::LeaderState,
    env::Env,
    error::{Error, Result},
    storage::{
        log::LogPosition,
        lsm::{self, DeletedRange, Lsm, Resolution, Sstable},
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

/// See the module.
pub struct Follower {
    pub(super) lsm: Lsm,
    pub(super) retained: Rc<Retained>,
    /// Everything before is in tables.
    flushed: LogPosition,
    /// Position of the last record applied.
    end: LogPosition,
    pub(super) prepared: BTreeMap<TransactionId, Found>,
    pub(super) decided: BTreeMap<TransactionId, (Decision, LogPosition)>,
}

/// A prepare without a decision.
pub struct Found {
    pub proposed: Timestamp,
    pub participants: Vec<TabletId>,
    pub versions: Vec<Timestamp>,
    pub changes: Changes,
    pub locked: Vec<Vec<u8>>,
    /// Not after the start of its record.
    pub start: LogPosition,
    pub end: LogPosition,
}

impl Follower {
    /// Opens a tree; records from [`Follower::end`] on are to be applied to it.
    pub async fn open(env: &Env, options: lsm::Options, sequencer: Arc<super::Sequencer>) -> Result<Follower> {
        let follower = Follower::read(env, options, sequencer).await?;
        follower.lsm.begin().await?;
        Ok(follower)
    }

    /// The same for a tree that does not begin yet ([`Lsm::read`]): first its records shall show that it is whole.
    pub async fn read(env: &Env, options: lsm::Options, sequencer: Arc<super::Sequencer>) -> Result<Follower> {
        let retention = options.retention.clone();
        let lsm = Lsm::read(env, options).await?;
        let attachment = Attachment::decode(&lsm.attachment())?;
        sequencer.observe(attachment.clock.max(lsm.newest_stamp()));
        for (version, resolution) in &attachment.provisional {
            sequencer.observe(*version);
            retention.provisional.borrow_mut().set(*version, *resolution);
        }
        attachment.open.keys().for_each(|version| retention.provisional.borrow_mut().set(*version, Resolution::Open));
        // The files lack versions that older snapshots see, whatever this node's own horizon is.
        sequencer.observe(lsm.stored_horizon());
        retention.horizon.set(retention.horizon.get().max(lsm.stored_horizon()));
        let flushed = lsm.flushed();
        let end = attachment.needed_from(flushed);
        let open = RefCell::new(attachment.open);
        let held = CachedOwnership::load(&lsm).await?;
        let (prepares, horizon_limit) = (RefCell::default(), Cell::new(Timestamp::MAX));
        let retained = Rc::new(Retained {
            sequencer,
            retention,
            prepares,
            open,
            held,
            horizon_limit,
            is_horizon_moving: Cell::new(false),
        });
        let weak = Rc::downgrade(&retained);
        retained.retention.later.set_source(move || weak.upgrade().map(|it| it.later_horizons()).unwrap_or_default());
        // Before anything is applied: that fills memtables, which may be sealed.
        let shared = retained.clone();
        lsm.on_flush(Rc::new(move || shared.for_flush()));
        let (prepared, decided) = Default::default();
        let mut follower = Follower { lsm, retained, flushed, end, prepared, decided };
        attachment.carried.into_iter().try_for_each(|record| follower.take_carried(record))?;
        Ok(follower)
    }

    /// Takes in a record that no log here has. All that it says about the tree is in tables.
    fn take_carried(&mut self, bytes: Rc<[u8]>) -> Result<()> {
        let (start, record) = (self.flushed, Record::decode(&bytes)?);
        self.retained.sequencer.observe(record.newest());
        let transaction = match record {
            Record::Prepare { transaction, proposed, participants, versions, locked, writes } => {
                let changes = owned(writes);
                self.retained.note_end(&versions);
                let found = Found { proposed, participants, versions, changes, locked, start, end: start };
                self.prepared.insert(transaction, found);
                transaction
            }
            Record::Decided { transaction, decision } => {
                self.decided.insert(transaction, (decision, start));
                transaction
            }
            other => return Err(Error::corrupt(format!("a tree carries {other:?}"))),
        };
        self.retained.prepares.borrow_mut().insert((start, transaction), Some(bytes));
        Ok(())
    }

    /// What leading has come to by position `end`.
    pub(super) fn after(transactions: &Transactions, end: LogPosition) -> Follower {
        let inner = &transactions.0;
        let (lsm, retained) = (inner.lsm.clone(), inner.retained.clone());
        let (prepared, decided) = Default::default();
        Follower { lsm, retained, flushed: LogPosition::default(), end, prepared, decided }
    }

    /// Records from here on are needed to open it again; `None`: none of those so far.
    pub fn needed_from(&self) -> Option<LogPosition> {
        self.retained.needed_from(&self.lsm)
    }

    /// Position of the last record applied; at first, the one behind which records are needed.
    pub fn end(&self) -> LogPosition {
        self.end
    }

    /// Housekeeping, to be called now and then: lets the tree forget what nobody reads any more.
    pub fn tick(&self) {
        self.retained.move_horizon();
        self.retained.forget_provisional(&self.lsm);
    }

    /// See [`Transactions::limit_horizon`].
    pub fn limit_horizon(&self, limit: Timestamp) {
        self.retained.horizon_limit.set(limit);
    }

    /// Whether a prepared transaction awaits its decision.
    pub fn has_prepared(&self) -> bool {
        !self.prepared.is_empty()
    }

    /// What the applied records say of a transaction.
    pub fn outcome(&self, transaction: TransactionId) -> super::Outcome {
        match (self.prepared.get(&transaction), self.decided.get(&transaction)) {
            (_, Some((Decision::Commit(at), _))) => super::Outcome::Committed(*at),
            (Some(prepared), _) => super::Outcome::Prepared(prepared.proposed),
            _ => super::Outcome::Unknown,
        }
    }

    /// Transactions that read the tree as it is applied, and refuse every write.
    pub fn reader(&self, common: &Common) -> Transactions {
        let inner = self.inner(common, Journal::closed(self.end), Timestamp::default());
        Transactions(Rc::new(super::Inner { is_reader: true, ..inner }))
    }

    /// The tree below.
    pub fn lsm(&self) -> &Lsm {
        &self.lsm
    }

    /// Takes the next record in, which ends at `end`.
    pub fn apply(&mut self, end: LogPosition, bytes: &[u8]) -> Result<()> {
        let start = std::mem::replace(&mut self.end, end);
        let record = Record::decode(bytes)?;
        self.retained.sequencer.observe(record.newest());
        let in_tables = end <= self.flushed;
        match record {
            Record::Commit { at, versions, writes } => {
                let transaction = versions.first().and_then(|first| self.retained.open.borrow().get(first).copied());
                self.end_open(transaction, &versions, in_tables);
                if !in_tables {
                    self.resolve(&versions, Resolution::Committed(at));
                    self.lsm.replay(writes.iter(), at, end);
                    self.retained.held.note(writes.iter(), at);
                }
            }
            Record::DeleteRange { at, start, end: behind, writes } => {
                if !in_tables {
                    let range = DeletedRange { start: start.into(), end: behind.into(), at };
                    self.lsm.delete_range(Rc::new(range), writes.iter(), end);
                }
            }
            Record::Provisional { transaction, at, writes } => {
                self.retained.open.borrow_mut().insert(at, transaction);
                if !in_tables {
                    self.retained.retention.provisional.borrow_mut().set(at, Resolution::Open);
                    self.lsm.replay(writes.iter(), at, end);
                }
            }
            Record::Ingested { transaction, at, sstable } => {
                self.retained.open.borrow_mut().insert(at, transaction);
                if !in_tables {
                    self.retained.retention.provisional.borrow_mut().set(at, Resolution::Open);
                    self.lsm.ingest(Sstable::parse(sstable)?, at, end);
                }
            }
            Record::Prepare { transaction, proposed, participants, versions, locked, writes } => {
                self.end_open(Some(transaction), &versions, in_tables);
                self.retained.note_prepare(start, transaction);
                let changes = owned(writes);
                self.prepared
                    .insert(transaction, Found { proposed, participants, versions, changes, locked, start, end });
            }
            Record::Decided { transaction, decision } => self.decide(transaction, decision, end),
            Record::Forgotten { transactions } => {
                for transaction in transactions {
                    let Some((_, start)) = self.decided.remove(&transaction) else { continue };
                    self.retained.prepares.borrow_mut().remove(&(start, transaction));
                }
            }
            Record::Loaded { extent } => self.lsm.check_extent(extent)?,
        }
        Ok(())
    }

    /// A transaction keeps these of its provisional versions; the others were rolled back to a savepoint.
    fn end_open(&mut self, transaction: Option<TransactionId>, kept: &[Timestamp], in_tables: bool) {
        let undone: Vec<Timestamp> = {
            let mut open = self.retained.open.borrow_mut();
            let ended = open.extract_if(.., |_, owner| Some(*owner) == transaction);
            ended.map(|(version, _)| version).filter(|one| !kept.contains(one)).collect()
        };
        if !in_tables {
            self.resolve(&undone, Resolution::Aborted);
        }
    }

    fn decide(&mut self, transaction: TransactionId, decision: Decision, end: LogPosition) {
        let in_tables = end <= self.flushed;
        // Without its prepare, which was released, a commit is everybody's knowledge and in tables; or the transaction was
        // rolled back before it prepared.
        let Some(found) = self.prepared.remove(&transaction) else {
            if decision == Decision::Abort {
                self.end_open(Some(transaction), &[], in_tables);
            }
            return;
        };
        // Before anything is applied: that may seal a memtable, with what is known then.
        self.retained.note_decision(found.start, transaction, decision);
        if matches!(decision, Decision::Commit(_)) {
            self.decided.insert(transaction, (decision, found.start));
        }
        if in_tables {
            return;
        }
        match decision {
            Decision::Abort => {
                self.resolve(&found.versions, Resolution::Aborted);
                // The stored attachment may carry the prepare, so this record is needed until the next flush.
                self.lsm.advance(end);
            }
            Decision::Commit(at) => {
                self.resolve(&found.versions, Resolution::Committed(at));
                self.lsm.replay(pairs(&found.changes), at, end);
                self.retained.held.note(pairs(&found.changes), at);
            }
        }
    }

    fn resolve(&self, versions: &[Timestamp], resolution: Resolution) {
        self.retained.retention.provisional.borrow_mut().set_all(versions, resolution);
    }

    /// Begins to take transactions; `journal` is where their records go from now on.
    pub fn lead(self, common: &Common, journal: Journal) -> Transactions {
        let led_from = if journal.is_replicated() { common.sequencer.last().next() } else { Timestamp::default() };
        let transactions = self.lead_from(common, journal, led_from, None);
        if transactions.0.journal.is_replicated() {
            transactions.respect_earlier_leases(super::leases::LEASE_WITH_MARGIN);
        }
        transactions
    }

    /// The same for the first leader of a tablet. No write can have been lost to an earlier one, so it also takes transactions
    /// that are older than itself, such as the one whose CREATE TABLE asked for the tablet.
    pub fn lead_first(self, common: &Common, journal: Journal) -> Transactions {
        self.lead_from(common, journal, Timestamp::default(), None)
    }

    /// The same with the transactions of the leader before, all of whose records were applied here (`handover.rs`).
    pub fn succeed(self, common: &Common, journal: Journal, inherited: LeaderState) -> Transactions {
        let has_spills = {
            let provisional = self.retained.retention.provisional.borrow();
            let mut spilled = inherited.open.iter().flat_map(|open| &open.spilled);
            spilled.all(|spilled| provisional.get(Timestamp(spilled.version)) == Some(Resolution::Open))
        };
        if !has_spills {
            return self.lead(common, journal);
        }
        self.lead_from(common, journal, Timestamp(inherited.led_from), Some(inherited))
    }

    fn inner(&self, common: &Common, journal: Journal, led_from: Timestamp) -> super::Inner {
        super::Inner {
            led_from,
            is_reader: false,
            env: common.env.clone(),
            shard: common.shard,
            options: common.options.clone(),
            sequencer: common.sequencer.clone(),
            snapshots: common.snapshots.clone(),
            catalog: common.catalog.clone(),
            moves: common.moves.clone(),
            readable: common.readable.clone(),
            state: RefCell::new(State::new(
                journal.durable_end(),
                common.sequencer.clone(),
                common.options.aborts_remembered_max,
            )),
            lsm: self.lsm.clone(),
            retained: self.retained.clone(),
            journal,
            record: RefCell::new(Vec::new()),
            no_versions: Rc::new([]),
            statistics: common.counters.clone(),
            changed: common.changed.clone(),
            settled: Default::default(),
            edges: Default::default(),
            closed: Cell::new(false),
            handover: Default::default(),
            draining: Default::default(),
        }
    }

    fn lead_from(
        self,
        common: &Common,
        journal: Journal,
        led_from: Timestamp,
        inherited: Option<LeaderState>,
    ) -> Transactions {
        let transactions = Transactions(Rc::new(self.inner(common, journal, led_from)));
        transactions.take_over(self.prepared, self.decided);
        let open = transactions.0.retained.open.take();
        if transactions.0.journal.is_replicated() {
            match inherited {
                Some(inherited) => transactions.adopt(inherited),
                // It is not known here whether the coordinators of prepared transactions are alive.
                None => drop(transactions.abandon(|_, _| true)),
            }
            transactions.settle();
            // Followers may have versions of an inherited transaction that it has rolled back, and must be told of its end.
            for owner in open.values() {
                transactions.0.state.borrow_mut().open.entry(*owner).and_modify(|open| open.spills += 1);
            }
            let is_lost = |transaction: &TransactionId| !transactions.0.state.borrow().open.contains_key(transaction);
            let orphans: BTreeSet<TransactionId> = open.into_values().filter(is_lost).collect();
            orphans.into_iter().for_each(|orphan| transactions.tell_replicas_of_abort(orphan));
        }
        transactions
    }
}

fn owned(writes: Writes<'_>) -> Changes {
    writes.iter().map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))).collect()
}
