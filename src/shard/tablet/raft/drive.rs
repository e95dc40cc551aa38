//! Carries out what Raft groups ask for, in the order in which they ask for it.
//!
//! One task drives all groups of the core: whoever feeds a group queues it, and the driver takes its duties: messages go
//! out, writes go into the core's log, committed entries are applied, reads are answered, roles change. A second task waits
//! for the log and tells groups what is durable; a third one makes time pass.

use super::{Inner, Replicas, Tables, propose::Proposer, record, replica::Replica, space::Unwritten};
use crate::{
    base::{ids::TabletId, sqlstate::SqlState},
    env::{Stage, TaskClass},
    replication::raft::{Duties, Event, Term, WriteNumber},
    storage::log::LogPosition,
    tablet::leader::LeaderJournal,
};
use std::{cell::RefCell, collections::BTreeSet, rc::Rc, time::Duration};

/// What groups have said is sent after so many, also while more keep coming.
const GROUPS_PER_PARCEL_MAX: u64 = 256;
/// How long to wait before an elected replica tries again to serve.
const PREPARE_AGAIN: Duration = Duration::from_millis(50);
/// How long those who wait for a replica that led wait to hear from the next leader what became of their records.
const OUTCOME_MAX: Duration = Duration::from_secs(1);
/// How long appends wait that no commit needs. A commit waits so much longer when the follower that it relies on stalls.
const DEFERRAL_MAX: Duration = Duration::from_millis(8);

/// A write of a group that the log has and the device may not have yet.
pub(super) struct Writing {
    end: LogPosition,
    replica: Rc<Replica>,
    number: WriteNumber,
}

impl Replicas {
    /// Starts the tasks.
    pub(super) fn start(&self) {
        let (driver, syncer, ticker) = (self.clone(), self.clone(), self.clone());
        let (watcher, guard) = (self.clone(), self.clone());
        let env = &self.0.common.env;
        let tasks = vec![
            env.spawn(TaskClass::Replication, async move { driver.drive().await }),
            env.spawn(TaskClass::Replication, async move { syncer.sync().await }),
            env.spawn(TaskClass::Replication, async move { ticker.tick().await }),
            env.spawn(TaskClass::Replication, async move { watcher.watch().await }),
            env.spawn(TaskClass::Replication, async move { guard.guard().await }),
            env.spawn(TaskClass::Background, super::keep::run(self.clone())),
        ];
        self.0.tasks.borrow_mut().extend(tasks);
    }

    /// Has the driver look at a replica.
    pub(in crate::tablet) fn push(&self, replica: &Rc<Replica>) {
        self.0.push(replica);
    }

    async fn drive(&self) {
        let (mut duties, deferring) = (Duties::default(), Rc::default());
        for round in 1..u64::MAX {
            let next = self.0.queue.borrow_mut().pop_front();
            let Some(replica) = next else {
                self.send_parcels();
                self.0.queued.wait().await;
                // What else comes for a group in this turn goes into the same append, and the same record.
                self.0.common.env.after_turn(Stage::Replicate).await;
                continue;
            };
            replica.is_queued.set(false);
            self.show_clock(&replica);
            replica.begin_reads();
            while self.0.keeps(&replica) && replica.group.borrow_mut().take(&mut duties) {
                self.carry_out(&replica, &mut duties);
                duties.clear();
                replica.begin_reads();
            }
            if replica.group.borrow().has_deferred_appends() {
                self.release_later(&deferring, replica.tablet);
            }
            if round.is_multiple_of(GROUPS_PER_PARCEL_MAX) {
                self.send_parcels();
            }
            self.0.common.env.yield_if_needed().await;
        }
    }

    /// Has a group's deferred appends sent soon. All groups share a timer, so that a follower's core syncs theirs together.
    fn release_later(&self, deferring: &Rc<RefCell<BTreeSet<TabletId>>>, tablet: TabletId) {
        let has_timer = !deferring.borrow().is_empty();
        deferring.borrow_mut().insert(tablet);
        if has_timer {
            return;
        }
        let (env, deferring) = (self.0.common.env.clone(), deferring.clone());
        let replicas = super::WeakReplicas(Rc::downgrade(&self.0));
        let releasing = async move {
            env.sleep(DEFERRAL_MAX).await;
            let Some(replicas) = replicas.upgrade() else { return };
            for replica in deferring.take().into_iter().filter_map(|tablet| replicas.replica(tablet)) {
                replica.group.borrow_mut().release_deferred_appends();
                replicas.push(&replica);
            }
        };
        self.0.common.env.spawn(TaskClass::Replication, releasing).detach();
    }

    /// One round of duties of a group.
    pub(super) fn carry_out(&self, replica: &Rc<Replica>, duties: &mut Duties) {
        for message in duties.messages.drain(..) {
            self.post(replica.tablet, message);
        }
        // Entries that are applied after it led may be others than its own at the same places.
        if duties.events.iter().any(|event| matches!(event, Event::SteppedDown { .. })) {
            self.step_down(replica);
        }
        if let Some(write) = duties.write.take() {
            self.write(replica, write);
        }
        if let Err(error) = replica.apply(&duties.apply) {
            // A replica that cannot read what a majority agreed on must not go on.
            self.0.broken(replica, &error);
        }
        replica.end_reads(&duties.reads, &duties.reads_failed);
        for event in duties.events.drain(..) {
            self.note(replica, event);
        }
        for to in duties.snapshots_wanted.drain(..) {
            self.send_snapshot(replica, to);
        }
        if let Some(term) = replica.may_lead()
            && !replica.is_preparing.replace(true)
        {
            let (replicas, replica) = (self.clone(), replica.clone());
            let preparing = async move {
                replicas.prepare(&replica, term).await;
                replica.is_preparing.set(false);
                // It may have been elected again meanwhile.
                replicas.push(&replica);
            };
            self.0.common.env.spawn(TaskClass::Replication, preparing).detach();
        }
    }

    fn step_down(&self, replica: &Rc<Replica>) {
        let Some(journal) = replica.step_down() else { return };
        let env = self.0.common.env.clone();
        let waiting = async move {
            env.sleep(OUTCOME_MAX).await;
            journal.end();
        };
        self.0.common.env.spawn(TaskClass::Replication, waiting).detach();
    }

    /// Has a replica that was elected serve, as soon as it may.
    async fn prepare(&self, replica: &Rc<Replica>, term: Term) {
        let is_elected = || replica.may_lead() == Some(term);
        // All earlier entries are applied, but the rows of their SSTables can be read only once the files are written.
        while !crate::txn::Broken::ServesBeforeIngestion.is_selected(self.0.common.options.broken)
            && is_elected()
            && let Some(lsm) = replica.lsm()
            && lsm.ingested().await.is_err()
        {
            self.0.common.env.sleep(PREPARE_AGAIN).await;
        }
        let tables = self.get_ready(replica, is_elected).await;
        let (weak, inner) = (Rc::downgrade(replica), Rc::downgrade(&self.0));
        let pushed = weak.clone();
        let push = move || {
            if let (Some(inner), Some(replica)) = (inner.upgrade(), pushed.upgrade()) {
                inner.push(&replica);
            }
        };
        let (replicas, is_space_short) = (super::WeakReplicas(Rc::downgrade(&self.0)), self.0.space.is_short.clone());
        let proposer = Proposer { replica: weak, term, push: Box::new(push), replicas, is_space_short };
        let group: Box<dyn crate::txn::Group> = match replica.appointment {
            Some(_) => Box::new(LeaderJournal { proposer, replicas: super::WeakReplicas(Rc::downgrade(&self.0)) }),
            None => Box::new(proposer),
        };
        replica.lead(term, self.0.common_of(replica.id.incarnation), group);
        if tables == Tables::Changing
            && let Some(transactions) = replica.transactions()
        {
            transactions.close_tables();
            let (replicas, replica) = (self.clone(), replica.clone());
            let opening = async move {
                let leads = || replica.leads() == Some(term);
                while leads() && replicas.get_ready(&replica, leads).await == Tables::Changing {}
                transactions.open_tables();
            };
            self.0.common.env.spawn(TaskClass::Replication, opening).detach();
        }
    }

    /// Does what must be done before a replica serves, as long as it is wanted.
    async fn get_ready(&self, replica: &Rc<Replica>, is_wanted: impl Fn() -> bool) -> Tables {
        let before = self.0.before_leading.borrow().clone().filter(|_| !replica.is_private());
        while let Some(before) = &before
            && is_wanted()
        {
            match before(replica.tablet).await {
                Ok(tables) => return tables,
                Err(error) => tracing::debug!(tablet = %replica.tablet, %error, "an elected replica cannot serve yet"),
            }
            self.0.common.env.sleep(PREPARE_AGAIN).await;
        }
        Tables::Known
    }

    fn note(&self, replica: &Rc<Replica>, event: Event) {
        match event {
            Event::BecameLeader { term, noop } => {
                tracing::info!(tablet = %replica.tablet, term = term.0, "leads");
                replica.elected(term, noop);
            }
            Event::SteppedDown { term } => {
                tracing::info!(tablet = %replica.tablet, term = term.0, "leads no more");
                // It may have been elected and replaced before anybody looked.
                self.step_down(replica);
            }
            Event::MembershipChanged(_) => {
                self.0.members_changed.set(true);
                self.0.hearsay.note_gap();
            }
            Event::Follows { .. } => {}
            Event::LostEntries { index } => {
                let message = format!(
                    "entries up to {} were acknowledged and are gone: the data directory is an older copy",
                    index.0
                );
                // Each heartbeat that has waited for the node reports it.
                let before = self.0.outdated.borrow_mut().insert(replica.tablet, replica.id.incarnation);
                if before != Some(replica.id.incarnation) {
                    self.0.broken(replica, &crate::error::Error::corrupt(message));
                }
            }
            Event::Contradiction { index } => {
                let message = format!("what is committed at {} contradicts the leader's log", index.0);
                let error = crate::error::Error::corrupt(message);
                self.0.broken(replica, &error);
            }
        }
    }

    fn write(&self, replica: &Rc<Replica>, mut write: crate::replication::raft::Write) {
        let old = match write.snapshot.as_mut().map(|snapshot| replica.install(snapshot)).transpose() {
            Ok(old) => old,
            Err(error) => return self.0.broken(replica, &error),
        };
        let (installs, first_index) = (old.is_some(), write.entries.first().map(|first| first.id.index.0));
        if installs {
            self.watch_tree(replica);
        }
        let bytes = record::wrote(replica.tablet, &write);
        self.append(replica, Unwritten { bytes, number: write.number, first_index, installs, old: old.flatten() });
        self.check_log();
    }

    /// Appends a group's write after its earlier ones, now or once the log has room.
    pub(super) fn append(&self, replica: &Rc<Replica>, write: Unwritten) {
        if replica.is_stalled() {
            return self.defer(replica, write);
        }
        let start = self.0.log.end();
        let end = match self.0.log.append_without_hurry(&[&write.bytes]) {
            Ok(end) => end,
            Err(error) if error.state() == SqlState::DISK_FULL => return self.defer(replica, write),
            // What is durable later must not pass for this write, so the replica acknowledges nothing and votes no more.
            Err(error) => return self.0.broken(replica, &error),
        };
        if write.installs {
            tracing::info!(tablet = %replica.tablet, index = replica.applied(), "takes its state from a snapshot");
            self.give_up(replica, write.old, end);
        }
        if let Some(first) = write.first_index {
            replica.placed.borrow_mut().push_back((first, start));
        }
        self.0.writing.borrow_mut().push_back(Writing { end, replica: replica.clone(), number: write.number });
        self.0.written.set();
    }

    async fn sync(&self) {
        loop {
            let Some(end) = self.0.writing.borrow().front().map(|writing| writing.end) else {
                self.0.written.wait().await;
                continue;
            };
            // All that groups write in this turn goes to the device together.
            self.0.common.env.after_turn(Stage::Write).await;
            self.0.log.write_out();
            if let Err(error) = self.0.log.durable(end).await {
                tracing::debug!(%error, "the log ended before what replicas wrote was durable");
                return;
            }
            let durable = self.0.log.durable_end();
            loop {
                let next = self.0.writing.borrow_mut().pop_front_if(|writing| writing.end <= durable);
                let Some(Writing { replica, number, .. }) = next else { break };
                if self.0.keeps(&replica) {
                    replica.group.borrow_mut().persisted(number);
                    self.push(&replica);
                }
            }
        }
    }

    async fn tick(&self) {
        let env = self.0.common.env.clone();
        loop {
            env.sleep(self.0.options.tick).await;
            // Whoever is fed comes into the list again. Others may look there at any time, so none is missing while this waits.
            let count = self.0.awake.borrow().len();
            for _ in 0..count {
                let Some(replica) = self.0.awake.borrow_mut().pop_front() else { break };
                replica.is_awake.set(false);
                if self.0.keeps(&replica) && replica.tick() {
                    self.push(&replica);
                    env.yield_if_needed().await;
                }
            }
        }
    }
}

impl Inner {
    pub(super) fn push(&self, replica: &Rc<Replica>) {
        if !replica.is_awake.replace(true) {
            self.awake.borrow_mut().push_back(replica.clone());
        }
        if !replica.is_queued.replace(true) {
            self.queue.borrow_mut().push_back(replica.clone());
            self.queued.set();
        }
    }
}
