//! The client of the timestamp oracle. All statements of a core that wait for an epoch share one request.

use crate::{
    base::sqlstate::SqlState,
    catalog,
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    rpc::{Router, calls},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

/// After so long without an epoch, callers that can do without one go on.
pub const OVERDUE: Duration = Duration::from_millis(100);
/// As long as a search for the oracle's leader.
const FULL_DISK_WAIT_MAX: Duration = Duration::from_secs(10);

/// After so long without an epoch, a majority that this node does not reach is taken for lost. Other nodes may forward to it.
const MAJORITY_OVERDUE: Duration = Duration::from_millis(600);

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
}

#[derive(Default)]
struct SharedRequest {
    outcome: RefCell<Option<Result<()>>>,
    done: Signal,
}

impl Epochs {
    pub fn new(router: Router) -> Epochs {
        let (next, in_flight, missed_since, catalog) = Default::default();
        Epochs { router, next, in_flight, missed_since, catalog }
    }

    /// False where the node's own sequencer orders every write.
    pub fn are_needed(&self) -> bool {
        self.router.tablets().raft().is_some()
    }

    /// Waits for an epoch that was allocated after the call.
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
        self.router.tablets().own().with_catalog(|catalog| catalog.version() < self.catalog.get())
            && self.missed() < OVERDUE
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
                let message = "the partition that holds the catalog has no majority";
                return Error::new(SqlState::CANNOT_CONNECT_NOW, message)
                    .with_hint("Nothing was changed. Start the nodes that `distdb status` lists as unreachable.")
                    .with_final();
            }
        }
    }

    fn missed(&self) -> Duration {
        self.missed_since.get().map_or(Duration::ZERO, |since| self.router.env().now().saturating_sub(since))
    }

    /// An oracle that cannot store its reservation counts as absent, so that callers which can do without an epoch go on.
    async fn request(&self) -> Result<calls::Epoch> {
        let (router, env) = (&self.router, self.router.env());
        let until = env.recently() + FULL_DISK_WAIT_MAX;
        loop {
            match router.call(catalog::system_tablet(&router.catalog()), calls::AllocateEpoch).await {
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
            let epoch = self.request().await;
            *request.outcome.borrow_mut() = Some(epoch.map(|epoch| {
                self.catalog.update(|known| known.max(epoch.catalog));
                self.missed_since.set(None);
                router.tablets().clock().shared().hand(epoch.at, env.now());
            }));
            request.done.set();
        }
        self.in_flight.set(false);
    }
}
