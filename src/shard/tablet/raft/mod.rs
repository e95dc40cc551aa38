//! Replicas of tablets on this core: Raft groups, driven.
//!
//! Each replica has a tree of its own, and all of them share the core's log: what their groups want written stands there
//! among the records of the core's own tree, and one sync makes it durable for all. A replica that leads runs the tablet's
//! transactions; what they would write to a log they propose to the group (`txn::Journal`).
//!
//! What it does not do: it does not decide where replicas are (the cluster does), does not know how messages travel (see
//! [`Link`]), and does not find leaders for others.
//!
//! Invariants:
//! - What a group says in a message rests on nothing that is not durable here; the group sees to that, as long as the driver
//!   tells it only of writes that the log has synced.
//! - Positions in a replica's tree are indexes of its group.
//! - The log lets go of nothing that a replica, or the core's own tree, needs at a restart; a file says from where on that is.
//!
//! Start with `replica.rs`, then `drive.rs`, `post.rs`, `due.rs`, `keep.rs` and `record.rs`; `send.rs` and `arrive.rs` are the two
//! ends of a snapshot, `hearsay.rs` is for leaders that hear nothing of the system tablet.
//! `reads.rs` has the reads that need no round of messages.
//! `integrity.rs` and `rebuild.rs` handle damaged trees, `space.rs` full disks.

pub mod adopt;
mod ailing;
mod arrive;
mod drive;
mod due;
mod hearsay;
mod integrity;
mod keep;
mod part;
mod post;
mod private;
mod propose;
mod reads;
mod rebuild;
mod record;
mod recover;
mod replica;
mod send;
#[cfg(test)]
mod snapshot_tests;
mod space;
pub mod survivor;
#[cfg(test)]
mod tests;
mod watch;

pub use ailing::{Ailing, Ailment};
pub use due::Turn;
pub use integrity::{Integrity, Repairs, Service};
pub use private::{placed_incarnation, private_incarnation};
pub(super) use propose::Proposer;
pub use reads::FollowerTerm;
pub use rebuild::Rebuild;
pub use record::{MARK, Record};
pub use recover::Recovered;
pub use recover::read_needed;
pub(super) use recover::write_needed;
pub use replica::Replica;

use crate::{
    base::{
        features::Feature,
        ids::{NodeId, Seat, ShardId, TabletId},
        sqlstate::SqlState,
    },
    cluster::detector::Detector,
    env::{Env, Task, signal::Signal},
    error::{Error, NotOwner, Result},
    replication::raft::{self, EntryId, Group, GroupId, Membership, ReplicaId, Snapshot, Write},
    storage::{
        log::Log,
        lsm::{self, Retention},
    },
    txn::{Common, Follower, Transactions},
};
use arrive::Slot;
use bytes::Bytes;
use drive::Writing;
use hearsay::Hearsay;
use post::Post;
use send::Sending;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::PathBuf,
    pin::Pin,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

/// How long a reader waits to hear that a replica leads.
const CONFIRM_MAX: Duration = Duration::from_secs(2);
/// After so long it has all followers asked, and not only those that were quickest before.
const NARROW_ROUND_MAX: Duration = Duration::from_millis(10);

/// Settings.
#[derive(Clone)]
pub struct Options {
    /// This node.
    pub node: NodeId,
    pub raft: Arc<raft::Options>,
    /// What a tick of the groups is.
    pub tick: Duration,
    /// Where the trees are, and what they are like.
    pub dir: PathBuf,
    pub lsm: lsm::Options,
    /// How often it is looked whether the log should let go, and how large it may grow before.
    pub keep_every: Duration,
    pub kept_bytes_max: u64,
    /// How fast snapshots may go out, in bytes per second; `None`: as fast as they can.
    pub transfer_bytes_per_second_max: Option<u64>,
}

/// What a message says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Something short that must not be late.
    Signal,
    /// Entries to write. Those of one replica stay in their order; signals may overtake them.
    Entries,
}

/// Carries messages to other nodes; they may get lost.
pub trait Link {
    /// What people call a node.
    fn name_of(&self, node: NodeId) -> String;

    /// What the cluster has set in place of [`Options::transfer_bytes_per_second_max`].
    fn transfer_bytes_per_second_max(&self) -> Option<u64> {
        None
    }

    /// Whether all nodes support a feature.
    fn is_enabled(&self, _feature: Feature) -> bool {
        false
    }

    /// Where the replicas of a tablet are, as far as that is known.
    fn seats(&self, _tablet: TabletId) -> Vec<Seat> {
        Vec::new()
    }

    /// The core that a replica of a tablet is on; `None` if that is not known.
    fn core_of(&self, replica: ReplicaId, tablet: TabletId) -> Option<ShardId>;
    /// Sends what [`Replicas::receive`] takes there.
    fn send(&self, node: NodeId, core: ShardId, kind: Kind, message: Bytes);
    /// Asks what [`Replicas::take_part`] answers there. Such requests are long, and many; they must not delay others.
    fn ask(&self, node: NodeId, core: ShardId, request: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes>>>>;
}

/// What must succeed before a replica that was elected serves.
pub type BeforeLeading = Rc<dyn Fn(TabletId) -> Pin<Box<dyn Future<Output = Result<Tables>>>>>;

/// What a replica that was elected knows of the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tables {
    /// The catalog as it is.
    Known,
    /// Somebody is about to change the catalog: until that is decided nobody may begin to write.
    Changing,
}

/// A replica that takes part in nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfService {
    /// Which one; `None` if too little is left of it to tell.
    pub incarnation: Option<u32>,
    /// It could not write, and may be well after a restart; else it is damaged.
    may_be_well: bool,
}

/// See the module. Cheap to clone.
#[derive(Clone)]
pub struct Replicas(Rc<Inner>);

/// A reference that does not keep the replicas alive.
pub(super) struct WeakReplicas(Weak<Inner>);

impl WeakReplicas {
    pub fn upgrade(&self) -> Option<Replicas> {
        self.0.upgrade().map(Replicas)
    }
}

struct Inner {
    common: Common,
    /// The same with the clock of private groups.
    private: Common,
    options: Options,
    log: Log,
    link: RefCell<Option<Rc<dyn Link>>>,
    before_leading: RefCell<Option<BeforeLeading>>,
    by_tablet: RefCell<BTreeMap<TabletId, Rc<Replica>>>,
    /// Groups that were fed.
    queue: RefCell<VecDeque<Rc<Replica>>>,
    queued: Signal,
    /// Groups for which time passes: those that do not sleep, and some that fell asleep just now.
    awake: RefCell<VecDeque<Rc<Replica>>>,
    /// Those that were asked for something, and may be busy although their groups sleep.
    used: RefCell<Vec<Rc<Replica>>>,
    /// Since it was last looked which cores have replicas of the same tablets.
    members_changed: Cell<bool>,
    detector: RefCell<Detector>,
    /// The nodes, this one included, whose leader-follower replicas neither send nor take entries.
    paused: RefCell<BTreeSet<NodeId>>,
    /// Writes that the log has, in its order.
    writing: RefCell<VecDeque<Writing>>,
    written: Signal,
    post: RefCell<Post>,
    hearsay: Hearsay,
    sending: Sending,
    repairs: Repairs,
    space: space::Space,
    out_of_service: RefCell<BTreeMap<TabletId, OutOfService>>,
    /// The incarnations of those that stopped because they had lost acknowledged entries.
    outdated: RefCell<BTreeMap<TabletId, u32>>,
    /// The core's own tree needs the log, too.
    home: Transactions,
    tasks: RefCell<Vec<Task<()>>>,
}

impl Replicas {
    /// The replicas that the log tells of.
    pub(super) async fn open(
        common: Common,
        options: Options,
        log: Log,
        home: Transactions,
        recovered: Recovered,
    ) -> Result<Replicas> {
        let replicas = Replicas(Rc::new(Inner {
            private: common.with_own_clock(options.node),
            common,
            options,
            log,
            home,
            link: RefCell::default(),
            before_leading: RefCell::default(),
            by_tablet: RefCell::default(),
            queue: RefCell::default(),
            queued: Signal::new(),
            awake: RefCell::default(),
            used: RefCell::default(),
            members_changed: Cell::default(),
            detector: RefCell::new(Detector::new(watch::WATCHING)),
            paused: RefCell::default(),
            writing: RefCell::default(),
            written: Signal::new(),
            post: RefCell::default(),
            hearsay: Hearsay::default(),
            sending: Sending::default(),
            repairs: Repairs::default(),
            space: space::Space::default(),
            out_of_service: RefCell::default(),
            outdated: RefCell::default(),
            tasks: RefCell::default(),
        }));
        for (tablet, incarnation, kept) in recovered.into_kept() {
            let started = match kept {
                Ok(kept) => replicas.start_kept(tablet, kept).await,
                Err(error) => Err(error),
            };
            match started {
                Err(error) if error.state() == SqlState::DATA_CORRUPTED => {
                    // The others have its data. It must not come back with less than it has promised to keep.
                    tracing::error!(%tablet, %error, "a replica is damaged and takes part in nothing; add it anew");
                    let out = OutOfService { incarnation, may_be_well: false };
                    replicas.0.out_of_service.borrow_mut().insert(tablet, out);
                }
                started => started?,
            }
        }
        replicas.start();
        Ok(replicas)
    }

    /// The core's environment.
    pub(super) fn env(&self) -> &Env {
        &self.0.common.env
    }

    /// How messages reach other nodes.
    pub fn connect(&self, link: Rc<dyn Link>) {
        *self.0.link.borrow_mut() = Some(link);
    }

    /// What the log calls a node.
    fn name_of(&self, node: NodeId) -> String {
        self.0.link.borrow().as_ref().map_or_else(|| node.to_string(), |link| link.name_of(node))
    }

    /// Has elected replicas do this before they serve.
    pub fn before_leading(&self, before: BeforeLeading) {
        *self.0.before_leading.borrow_mut() = Some(before);
    }

    /// Begins to keep a replica of a new tablet, whose first members are these. Nothing happens if it is here already, or is
    /// out of service.
    pub async fn host(&self, tablet: TabletId, members: &[ReplicaId]) -> Result<()> {
        let own = members.iter().find(|member| member.node == self.0.options.node);
        let own = own.ok_or_else(|| Error::internal(format!("tablet {tablet} has no replica on this node")))?;
        self.begin(tablet, *own, Membership::new(members, &[])).await
    }

    /// Begins to keep a replica that a group which is there already takes in as a learner: it has nothing, and gets all from
    /// whoever leads. `voters` are any members that the group has or had. An incarnation is never used again.
    pub async fn host_learner(&self, tablet: TabletId, incarnation: u32, voters: &[ReplicaId]) -> Result<()> {
        let own = ReplicaId { node: self.0.options.node, incarnation };
        self.begin(tablet, own, Membership::new(voters, &[own])).await
    }

    /// Begins to keep an empty replica of a leader-follower tablet.
    pub async fn host_appointed(&self, tablet: TabletId, incarnation: u32) -> Result<()> {
        self.begin(tablet, ReplicaId { node: self.0.options.node, incarnation }, Membership::appointed()).await
    }

    async fn begin(&self, tablet: TabletId, own: ReplicaId, membership: Membership) -> Result<()> {
        if self.replica(tablet).is_some() || self.0.out_of_service.borrow().contains_key(&tablet) {
            return Ok(());
        }
        let membership = Arc::new(membership);
        for slot in [Slot(0), Slot(1)] {
            // What a replica left that was given up.
            lsm::clear(&self.0.common.env, &self.dir_of(tablet, slot)).await?;
        }
        let state = Write {
            number: Default::default(),
            hard_state: Default::default(),
            snapshot: None,
            truncate_from: None,
            entries: Vec::new(),
        };
        let snapshot = Snapshot { id: EntryId::default(), membership: membership.clone(), handle: 0 };
        let base = record::Base { incarnation: own.incarnation, applied: 0, snapshot, state };
        let follower = self.open_tree(tablet, Slot(0), own.incarnation).await?;
        if self.replica(tablet).is_some() {
            return Ok(());
        }
        // In one step: the log keeps what replicas need that it knows of.
        let end = self.0.log.append(&[&record::base(tablet, &base)])?;
        let stored = raft::Stored { membership, ..raft::Stored::default() };
        self.start_replica(tablet, own.incarnation, stored, Some(follower), Slot(0))?;
        self.0.log.durable(end).await
    }

    /// Gives a replica up, with its data. Only for one that is no member of its group any more.
    pub async fn remove(&self, tablet: TabletId) -> Result<()> {
        if !self.0.by_tablet.borrow().contains_key(&tablet) && !self.0.out_of_service.borrow().contains_key(&tablet) {
            return Ok(());
        }
        // On a full disk the replica must stay. The log would otherwise drop its base and keep its later records, and the next
        // start would take those for a damaged replica.
        let end = self.0.log.append(&[&record::removed(tablet)])?;
        let removed = self.0.by_tablet.borrow_mut().remove(&tablet);
        self.0.members_changed.set(true);
        removed.iter().for_each(|replica| replica.retire());
        self.0.log.durable(end).await?;
        if let Some(replica) = removed {
            if replica.is_private() && replica.integrity.is_damaged() {
                self.0.repairs.count_done();
            }
            replica.stop_receiving().await;
            if let Some(lsm) = replica.lsm() {
                lsm.close().await?;
            }
        }
        for slot in [Slot(0), Slot(1)] {
            lsm::clear(&self.0.common.env, &self.dir_of(tablet, slot)).await?;
        }
        self.0.out_of_service.borrow_mut().remove(&tablet);
        Ok(())
    }

    /// Tablets whose replica here takes part in nothing. To have one again, take it out of its group, [`Replicas::remove`] it,
    /// and add another incarnation.
    pub fn out_of_service(&self) -> BTreeMap<TabletId, OutOfService> {
        self.0.out_of_service.borrow().clone()
    }

    /// The replicas that have turned out to be older copies since the last call, each with its incarnation.
    pub fn take_outdated(&self) -> BTreeMap<TabletId, u32> {
        self.0.outdated.take()
    }

    /// Has a tablet that is led here change its members.
    pub fn change_members(&self, tablet: TabletId, changes: &[raft::Change]) -> Result<()> {
        let replica = self.replica(tablet).ok_or_else(|| self.led_elsewhere(tablet))?;
        replica.group.borrow_mut().propose_membership(changes)?;
        self.push(&replica);
        Ok(())
    }

    /// Has another replica of a tablet that is led here take over.
    pub fn hand_over(&self, tablet: TabletId, to: ReplicaId) -> Result<()> {
        let replica = self.replica(tablet).ok_or_else(|| self.led_elsewhere(tablet))?;
        if !self.may_succeed(&replica, to) {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the successor is silent, damaged or out of space"));
        }
        replica.group.borrow_mut().transfer_leadership(to)?;
        self.push(&replica);
        Ok(())
    }

    fn tree_options(&self, tablet: TabletId, slot: Slot) -> lsm::Options {
        let (dir, retention) = (self.dir_of(tablet, slot), Rc::new(Retention::default()));
        lsm::Options { dir, retention, ..self.0.options.lsm.clone() }
    }

    async fn open_tree(&self, tablet: TabletId, slot: Slot, incarnation: u32) -> Result<Follower> {
        let sequencer = self.0.common_of(incarnation).sequencer.clone();
        Follower::open(&self.0.common.env, self.tree_options(tablet, slot), sequencer).await
    }

    fn start_replica(
        &self,
        tablet: TabletId,
        incarnation: u32,
        stored: raft::Stored,
        follower: Option<Follower>,
        slot: Slot,
    ) -> Result<Rc<Replica>> {
        let id = ReplicaId { node: self.0.options.node, incarnation };
        let (options, seed) = (self.0.options.raft.clone(), self.0.common.env.random_u64());
        let group = Group::new(options, GroupId(tablet.0.into()), id, seed, stored)?;
        let replica = Rc::new(Replica::new(tablet, id, group, follower, slot));
        replica.skip_election_timeout();
        self.watch_tree(&replica);
        self.0.by_tablet.borrow_mut().insert(tablet, replica.clone());
        self.push(&replica);
        Ok(replica)
    }

    /// The replica of a tablet.
    pub fn replica(&self, tablet: TabletId) -> Option<Rc<Replica>> {
        self.0.by_tablet.borrow().get(&tablet).cloned()
    }

    /// All replicas here.
    pub fn all(&self) -> Vec<Rc<Replica>> {
        self.0.by_tablet.borrow().values().cloned().collect()
    }

    /// The tree of a replica that follows, for reading.
    pub fn reader(&self, tablet: TabletId) -> Option<Transactions> {
        self.replica(tablet)?.reader(&self.0.common)
    }

    fn is_pinned(&self, tablet: TabletId) -> bool {
        self.replica(tablet).is_some_and(|replica| replica.appointment.as_ref().is_some_and(|it| it.is_pinned()))
    }

    /// The transactions of a tablet that is led here.
    pub fn transactions(&self, tablet: TabletId) -> Result<Transactions> {
        self.leading(tablet).map(|(_, transactions)| transactions).ok_or_else(|| self.led_elsewhere(tablet))
    }

    /// The replica that leads a tablet, if it is here. In a group that sleeps nobody would notice that its leader is out of
    /// service, so whoever is asked looks for it.
    fn leading(&self, tablet: TabletId) -> Option<(Rc<Replica>, Transactions)> {
        let replica = self.replica(tablet)?;
        if let Some(transactions) = replica.transactions() {
            return Some((replica, transactions));
        }
        if replica.group.borrow().is_asleep() {
            replica.group.borrow_mut().wake();
            self.push(&replica);
        }
        None
    }

    /// The answer to who takes a replica here for the leader (57P03); nothing was done.
    pub fn led_elsewhere(&self, tablet: TabletId) -> Error {
        let leader = self.replica(tablet).and_then(|replica| replica.group.borrow().status().leader);
        let error = Error::new(SqlState::CANNOT_CONNECT_NOW, format!("tablet {tablet} is not led here"));
        let damage = self.replica(tablet).and_then(|replica| replica.integrity.damage());
        let error = match leader {
            _ if let Some(damage) = damage => error.with_detail(format!("This replica is damaged: {damage}.")),
            Some(leader) => error.with_detail(format!("It is led by node {}.", leader.node)),
            None => error.with_detail("No leader is known."),
        };
        let Some(link) = &*self.0.link.borrow() else { return error };
        let leader = leader.and_then(|leader| Some(Seat { node: leader.node, core: link.core_of(leader, tablet)? }));
        error.with_not_owner(NotOwner { leader, replicas: link.seats(tablet) })
    }

    /// Waits until it is certain that a tablet is led here, after this was asked: what its tree has then, and what is
    /// pending, is all that was acknowledged before.
    pub async fn confirm(&self, tablet: TabletId) -> Result<()> {
        if tablet.as_follower().is_some() {
            return Ok(());
        }
        let Some((replica, _)) = self.leading(tablet) else { return Err(self.led_elsewhere(tablet)) };
        if replica.is_private() {
            return replica.check_readable();
        }
        if replica.appointment.is_some() || self.has_majority(tablet, None) {
            // It is the only voter.
            return Ok(());
        }
        let reading = replica.join_round()?;
        self.push(&replica);
        let mut outcome = self.env().timeout(NARROW_ROUND_MAX, reading.confirmed()).await;
        if outcome.is_none() {
            replica.group.borrow_mut().widen_round();
            self.push(&replica);
            outcome = self.env().timeout(CONFIRM_MAX - NARROW_ROUND_MAX, reading.confirmed()).await;
        }
        match outcome {
            Some(true) if replica.leads().is_some() => Ok(()),
            _ => Err(self.led_elsewhere(tablet)),
        }
    }

    /// After a read that was confirmed before: a lease may have run out meanwhile, which a round of messages cannot.
    pub async fn confirm_again(&self, tablet: TabletId) -> Result<()> {
        if !self.0.options.raft.lease_reads
            || self.replica(tablet).is_some_and(|replica| replica.is_private() || self.lease_holds(&replica))
        {
            return Ok(());
        }
        self.confirm(tablet).await
    }

    fn lease_holds(&self, replica: &Replica) -> bool {
        self.show_clock(replica);
        replica.group.borrow().lease_holds()
    }

    /// Lets a lease run out by the clock: no ticks come while the process stands still.
    fn show_clock(&self, replica: &Replica) {
        if self.0.options.raft.lease_reads {
            let ticks = self.0.common.env.now().div_duration_f64(self.0.options.tick);
            replica.group.borrow_mut().show_clock(ticks as u64);
        }
    }

    /// Stops the tasks and closes the trees. The log is closed by its owner.
    pub async fn close(&self) -> Result<()> {
        let tasks = self.0.tasks.take();
        for task in tasks {
            task.cancel().await;
        }
        for replica in self.all() {
            if let Some(lsm) = replica.lsm() {
                lsm.close().await?;
            }
        }
        self.0.by_tablet.borrow_mut().clear();
        Ok(())
    }
}

impl Inner {
    /// Whether a replica was neither given up nor taken out of service.
    fn keeps(&self, replica: &Rc<Replica>) -> bool {
        self.by_tablet.borrow().get(&replica.tablet).is_some_and(|kept| Rc::ptr_eq(kept, replica))
    }

    /// A replica that can do no more: others go on without it.
    fn broken(&self, replica: &Rc<Replica>, error: &Error) {
        tracing::error!(tablet = %replica.tablet, %error, "the replica is taken out of service until the node restarts");
        replica.retire();
        self.by_tablet.borrow_mut().remove(&replica.tablet);
        let out = OutOfService { incarnation: Some(replica.id.incarnation), may_be_well: true };
        self.out_of_service.borrow_mut().insert(replica.tablet, out);
    }
}
