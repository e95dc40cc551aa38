//! The client of the timestamp oracle. All statements of a core that wait for an epoch share one request.

use crate::{
    base::{boxed::boxed, ids::ShardId, sqlstate::SqlState, time::Timestamp},
    catalog,
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    rpc::{Router, calls, reads::follower_term},
    txn::Broken,
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

/// After so long without an epoch, callers that can do without one go on.
pub const OVERDUE: Duration = Duration::from_millis(100);
/// The only node of a cluster still takes an epoch this often while it is busy, so that its timestamps follow the wall clock.
const ALONE_EPOCH_MAX: Duration = Duration::from_millis(10);
/// As long as a search for the oracle's leader.
const FULL_DISK_WAIT_MAX: Duration = Duration::from_secs(10);

/// After so long without an epoch, a majority that this node does not reach is taken for lost. Other nodes may forward to it.
const MAJORITY_OVERDUE: Duration = Duration::from_millis(600);

/// In a cluster with more cores, the last core of each node asks for all of them, so that the oracle's load follows the number of
/// nodes. In a smaller one the extra hop would cost more than it saves.
const DIRECT_CORES_MAX: usize = 64;

/// A core's requests for epochs.
pub(super) struct Epochs {
    router: Router,
    /// The request that is sent when the one in flight has ended.
    next: RefCell<Option<Rc<SharedRequest>>>,
    in_flight: Cell<bool>,
    /// Since when epochs have been requested without success.
    missed_since: Cell<Option<Duration>>,
    /// The newest catalog version that came with an epoch.
    catalog: Cell<u64>,
    /// If the last epoch was requested under a topology without other members: its version, and when that was.
    alone: Cell<Option<(u64, Duration)>>,
}

#[derive(Default)]
struct SharedRequest {
    outcome: RefCell<Option<Result<()>>>,
    done: Signal,
}

impl Epochs {
    pub fn new(router: Router) -> Epochs {
        let (next, in_flight, missed_since, catalog, alone) = Default::default();
        Epochs { router, next, in_flight, missed_since, catalog, alone }
    }

    /// False where the node's own sequencer orders every write.
    pub fn are_needed(&self) -> bool {
        self.router.tablets().raft().is_some()
    }

    /// Whether the node's own sequencer has seen every commit that was acknowledged.
    ///
    /// In a cluster that is so while the node is the only member. Its last epoch is later than all that former members drew. A new
    /// member can lead nothing and coordinate nothing until a core of this node admits it, and before any core installs such a
    /// topology the node has stored it and noted its version in the sequencer. So every timestamp since is the sequencer's own.
    /// The limits of time and of the counter only make the node renew its epoch.
    pub fn is_clock_current(&self) -> bool {
        if !self.are_needed() {
            return true;
        }
        let (tablets, half_epoch) = (self.router.tablets(), Timestamp::from_millis(1).0 / 2);
        let sequencer = tablets.clock().shared();
        let is_current = |(version, since): (u64, Duration)| {
            sequencer.is_alone_since(version)
                && u64::from(sequencer.last().counter()) < half_epoch
                && self.router.env().recently() < since + ALONE_EPOCH_MAX
        };
        self.alone.get().is_some_and(is_current) || tablets.own().is_broken(Broken::IgnoresPeers)
    }

    /// Waits for an answer that the oracle began after the call.
    pub async fn catch_up(self: &Rc<Self>) -> Result<()> {
        if !self.are_needed() {
            return Ok(());
        }
        let request = self.next.borrow_mut().get_or_insert_default().clone();
        if !self.in_flight.replace(true) {
            self.router.env().spawn(TaskClass::Query, self.clone().send_requests()).detach();
        }
        loop {
            if let Some(outcome) = &*request.outcome.borrow() {
                return outcome.clone();
            }
            request.done.wait().await;
        }
    }

    pub fn has_missed_catalog(&self) -> bool {
        self.router.catalog_version() < self.catalog.get() && self.missed() < OVERDUE
    }

    pub async fn missing_for(&self, time: Duration) {
        if let Some(left) = time.checked_sub(self.missed()) {
            self.router.env().sleep(left).await;
        }
    }

    pub async fn majority_lost(&self) -> Error {
        loop {
            self.router.env().sleep(OVERDUE).await;
            let (topology, network) = (self.router.topology(), self.router.network());
            let Some(system) = topology.tablets.get(&topology.system_tablet()) else { continue };
            let reached = system.places().filter(|place| network.is_none_or(|it| !it.misses(place.seat.node)));
            if reached.count() <= system.wanted.len() / 2 && self.missed() >= MAJORITY_OVERDUE {
                let message = "the tablet that holds the catalog has no majority";
                return Error::new(SqlState::CANNOT_CONNECT_NOW, message)
                    .with_hint("Nothing was changed. Start the nodes that `distdb status` lists as unreachable. If they are lost for good, see `distdb recover --help`.")
                    .with_final();
            }
        }
    }

    fn missed(&self) -> Duration {
        self.missed_since.get().map_or(Duration::ZERO, |since| self.router.env().now().saturating_sub(since))
    }

    /// Gets an epoch for another core of this node; see [`calls::RelayEpoch`].
    pub async fn relay(self: &Rc<Self>) -> Result<Option<u64>> {
        if self.router.network().is_none() {
            return Ok(None);
        }
        self.catch_up().await.map(|()| Some(self.catalog.get()))
    }

    /// The core that asks the oracle in place of this one.
    fn relaying_core(&self) -> Option<ShardId> {
        let (topology, last) = (self.router.topology(), self.router.cores().last()?);
        let cores = || topology.members.values().map(|member| usize::from(member.cores)).sum::<usize>();
        (last != self.router.core() && topology.members.len() > 1 && cores() > DIRECT_CORES_MAX).then_some(last)
    }

    /// An oracle that cannot store its reservation counts as absent, so that callers which can do without an epoch go on.
    async fn request(&self) -> Result<calls::Epoch> {
        let (router, env) = (&self.router, self.router.env());
        if let Some(core) = self.relaying_core()
            && let Some(catalog) = boxed(router.call_core(core, calls::RelayEpoch)).await?
        {
            return Ok(calls::Epoch { at: router.tablets().clock().shared().handed(), catalog });
        }
        let until = env.recently() + FULL_DISK_WAIT_MAX;
        loop {
            let system = catalog::system_tablet(&router.catalog());
            let outcome = match follower_term(router, system) {
                Some(follower) => router.call(system, calls::AllocateEpochWith { follower }).await,
                None => router.call(system, calls::AllocateEpoch).await,
            };
            match outcome {
                Err(error) if error.state() == SqlState::DISK_FULL && env.now() < until => env.sleep(OVERDUE).await,
                outcome => return outcome,
            }
        }
    }

    /// Requests one epoch after the other, as long as a caller waits for one.
    async fn send_requests(self: Rc<Self>) {
        let (router, env) = (&self.router, self.router.env());
        while let Some(request) = self.next.take() {
            self.missed_since.update(|since| since.or(Some(env.now())));
            let (topology, asked) = (router.topology(), env.recently());
            let epoch = self.request().await;
            let is_alone = topology.members.keys().eq([&router.node()]);
            self.alone.set((epoch.is_ok() && is_alone).then_some((topology.version, asked)));
            *request.outcome.borrow_mut() = Some(epoch.map(|epoch| {
                self.catalog.update(|known| known.max(epoch.catalog));
                self.missed_since.set(None);
                router.tablets().clock().shared().hand(epoch.at, env.now());
                router.tablets().clock().shared().note_answered();
            }));
            request.done.set();
        }
        self.in_flight.set(false);
    }
}
