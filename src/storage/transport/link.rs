//! One way from this core to a core of a peer: connected on demand, and again when somebody asks after it broke.
//!
//! A request may be put in while the connection is being made: it waits in the outbox. When connecting fails, all that
//! waits fails with it, and for a while (longer each time, with a random part) further requests fail at once: whoever
//! asks has other replicas to turn to. Nothing is tried without a request.
//!
//! Which core to connect to: [`landing`].

use super::{
    Local, Peer, Role,
    caller::Caller,
    failure,
    handshake::{self, Refusal},
    metrics::Metrics,
    outbox::Outboxes,
};
use crate::{
    base::{
        ids::{NodeId, ShardId},
        limits,
    },
    env::TaskClass,
    error::{Error, Result},
};
use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

/// A peer that connects is alive, however slowly it answers: it gets so many times the usual time.
pub(super) const PATIENCE: u32 = 4;
/// For how long it counts that a peer has tried to connect.
const ALIVE: Duration = Duration::from_secs(15);
/// How often a probe looks whether it is connected.
const PROBE_POLL: Duration = Duration::from_millis(10);
/// How often the log says that a peer still cannot be reached.
pub(super) const REMIND: Duration = Duration::from_secs(60);

/// The core of a peer to connect to in order to reach its core `target`, on a peer with so many cores.
///
/// With few cores each is connected to directly. With more, a core connects to a fixed few of them, others than its
/// neighbour's, and these hand requests on: connections of all cores with all cores of all nodes would be too many.
/// The answer depends on these three numbers alone, so what one core sends to another keeps its way.
pub(super) fn landing(own: ShardId, target: ShardId, cores: u16) -> ShardId {
    let few = limits::LINKS_PER_PEER_MAX;
    if cores <= few {
        return target;
    }
    ShardId(((u32::from(own.0) * u32::from(few) + u32::from(target.0 % few)) % u32::from(cores)) as u16)
}

/// Whom a link leads to.
#[derive(Clone)]
pub(super) struct Target {
    pub node: NodeId,
    pub name: Rc<str>,
    pub core: ShardId,
    pub address: SocketAddr,
}

/// What is known of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Nobody has asked for it yet, or it was closed in peace.
    Idle,
    /// It is being made.
    Connecting,
    /// It is there.
    Connected,
    /// It broke or could not be made; it is not tried again before some time has passed.
    BackingOff,
}

pub(super) struct Link {
    pub local: Rc<Local>,
    pub target: Target,
    pub metrics: Rc<Metrics>,
    state: RefCell<State>,
    failures: Cell<u32>,
    /// When the peer last began to connect to this core, unless it was found silent since.
    knocked: Cell<Option<Duration>>,
    /// When this side last began to connect.
    began: Cell<Duration>,
    /// When it began the first of the attempts that have failed since it was connected last.
    failing_since: Cell<Option<Duration>>,
    /// When the log last said that the peer cannot be reached, if that is how it is.
    lamented: Cell<Option<Duration>>,
    /// Who was met last.
    peer: RefCell<Option<Peer>>,
    round_trip: RefCell<Option<Box<dyn Fn() -> Duration>>>,
}

enum State {
    Idle,
    Live { caller: Rc<Caller>, connected: bool },
    BackingOff { until: Duration, why: Error },
    Closed,
}

impl Link {
    pub fn new(local: Rc<Local>, target: Target, metrics: Rc<Metrics>) -> Link {
        Link {
            local,
            target,
            metrics,
            state: RefCell::new(State::Idle),
            failures: Cell::new(0),
            knocked: Cell::new(None),
            began: Cell::default(),
            failing_since: Cell::new(None),
            lamented: Cell::new(None),
            peer: RefCell::default(),
            round_trip: RefCell::default(),
        }
    }

    /// The connection, which may still be in the making; an error when it is too early to try again.
    pub fn caller(self: &Rc<Link>) -> Result<Rc<Caller>> {
        match &*self.state.borrow() {
            State::Live { caller, .. } => return Ok(caller.clone()),
            State::BackingOff { until, why } if self.local.env.now() < *until => return Err(why.clone()),
            State::Closed => return Err(failure::closing()),
            State::Idle | State::BackingOff { .. } => {}
        }
        self.began.set(self.local.env.now());
        let caller = Caller::new(self.local.env.clone(), self.target.name.clone(), Rc::<Outboxes>::default());
        let caller = Rc::new(caller);
        *self.state.borrow_mut() = State::Live { caller: caller.clone(), connected: false };
        self.local.env.spawn(TaskClass::Replication, caller.clone().watch()).detach();
        let work = self.clone().live(caller.clone());
        self.local.env.spawn(TaskClass::Replication, work).detach();
        Ok(caller)
    }

    /// Connects once to see who is there, and closes the link. A failure is expected, so it is not logged.
    pub async fn probe(self: Rc<Link>) -> Option<Peer> {
        self.lamented.set(Some(self.local.env.now()));
        self.caller().ok()?;
        while self.status().0 == LinkState::Connecting {
            self.local.env.sleep(PROBE_POLL).await;
        }
        let (state, _, _, peer) = self.status();
        self.close(&failure::lost(&self.target.name, "the connection was only a probe"));
        peer.filter(|_| state == LinkState::Connected)
    }

    /// The life of one connection.
    async fn live(self: Rc<Link>, caller: Rc<Caller>) {
        let made = self.local.carrier.connect(&self, &caller).await;
        let ended = match made {
            Ok(connection) => {
                let ended = connection.until_ended(&caller).await;
                self.metrics.links.add(-1);
                ended
            }
            Err(Refusal(why)) => {
                self.metrics.connects_failed.increment();
                self.lament(&why);
                failure::not_sent(&self.target.name, why)
            }
        };
        caller.close(&ended);
        self.ended(ended);
    }

    /// Tells the log that the peer cannot be reached, but not at every attempt, nor of one that refuses for a moment as it starts.
    fn lament(&self, why: &str) {
        let (now, since) = (self.local.env.now(), self.failing_since.get().unwrap_or(self.began.get()));
        self.failing_since.set(Some(since));
        let is_brief = now < since + self.local.options.connect_timeout;
        if is_brief || self.lamented.get().is_some_and(|last| now.saturating_sub(last) < REMIND) {
            return;
        }
        self.lamented.set(Some(now));
        let Target { name, core, address, .. } = &self.target;
        tracing::warn!(node = %name, %core, %address, "cannot connect: {why}");
    }

    /// The peer has said who it is. One of another cluster is refused, but remembered: it may be why this node is alone.
    pub fn meet(&self, peer: Peer) -> Result<(), Refusal> {
        let (options, own) = (&self.local.options, self.local.affiliation.borrow());
        let mut checked = handshake::check_cluster(&own, &peer);
        if options.role == Role::Member {
            checked = checked.and_then(|()| handshake::check_build(options, &own, &peer));
        }
        let boot = peer.boot;
        if self.peer.replace(Some(peer)).is_some_and(|before| before.boot != boot) {
            self.metrics.restarts.increment();
        }
        checked
    }

    /// The peer is there; so the time there and back is measured.
    pub fn connected(&self, round_trip: impl Fn() -> Duration + 'static) {
        if self.lamented.take().is_some() {
            tracing::info!(node = %self.target.name, core = %self.target.core, "connected again");
        }
        self.failing_since.set(None);
        *self.round_trip.borrow_mut() = Some(Box::new(round_trip));
        self.failures.set(0);
        self.metrics.connects.increment();
        self.metrics.links.add(1);
        if let State::Live { connected, .. } = &mut *self.state.borrow_mut() {
            *connected = true;
        }
    }

    fn ended(&self, why: Error) {
        self.round_trip.take();
        let was_connected = match &*self.state.borrow() {
            State::Live { connected, .. } => *connected,
            State::Closed => return,
            State::Idle | State::BackingOff { .. } => false,
        };
        if was_connected {
            self.metrics.connections_lost.increment();
        }
        // Whoever waits for a peer that has died must not be told to be patient because it lived a while ago.
        let is_news = |at: &Duration| !was_connected && *at >= self.began.get();
        self.knocked.set(self.knocked.get().filter(is_news));
        let until = self.local.env.now() + self.back_off();
        *self.state.borrow_mut() = State::BackingOff { until, why };
    }

    /// How long to wait after one more failure.
    fn back_off(&self) -> Duration {
        let options = &self.local.options;
        let failures = self.failures.get();
        self.failures.set(failures.saturating_add(1));
        let longest = options.back_off.saturating_mul(1 << failures.min(16)).min(options.back_off_max);
        let half = longest / 2;
        half + half.mul_f64((self.local.env.random_u64() >> 11) as f64 / (1u64 << 53) as f64)
    }

    /// The peer has begun to connect.
    pub fn knocked(&self) {
        self.knocked.set(Some(self.local.env.now()));
    }

    /// How long connecting may take. Others wait for it, and a node that is dead must not hold them up; but where all nodes
    /// are slow, on a busy machine, none would ever reach another.
    pub fn connect_timeout(&self) -> Duration {
        let usual = self.local.options.connect_timeout;
        let is_alive = |at: Duration| self.local.env.now().saturating_sub(at) < ALIVE;
        if self.knocked.get().is_some_and(is_alive) { usual * PATIENCE } else { usual }
    }

    /// The peer has connected by itself, so it can be reached again: the next request need not wait.
    pub fn peer_is_back(&self) {
        self.failures.set(0);
        let mut state = self.state.borrow_mut();
        if matches!(*state, State::BackingOff { .. }) {
            *state = State::Idle;
        }
    }

    /// Whether the last connection broke or could not be made.
    pub fn is_lost(&self) -> bool {
        self.failures.get() > 0
    }

    /// State, time there and back, requests under way, who was met last.
    pub fn status(&self) -> (LinkState, Option<Duration>, usize, Option<Peer>) {
        let (state, under_way) = match &*self.state.borrow() {
            State::Idle | State::Closed => (LinkState::Idle, 0),
            State::BackingOff { .. } => (LinkState::BackingOff, 0),
            // Who waited for answers may know of the end before the link does.
            State::Live { caller, .. } if caller.out.closed().is_some() => (LinkState::BackingOff, 0),
            State::Live { caller, connected } => {
                (if *connected { LinkState::Connected } else { LinkState::Connecting }, caller.under_way())
            }
        };
        let round_trip = self.round_trip.borrow().as_ref().map(|measure| measure());
        (state, round_trip, under_way, self.peer.borrow().clone())
    }

    /// The connection, if there is one.
    pub fn live_caller(&self) -> Option<Rc<Caller>> {
        match &*self.state.borrow() {
            State::Live { caller, .. } => Some(caller.clone()),
            _ => None,
        }
    }

    /// For good: what is under way fails with this.
    pub fn close(&self, why: &Error) {
        let before = std::mem::replace(&mut *self.state.borrow_mut(), State::Closed);
        if let State::Live { caller, .. } = before {
            caller.close(why);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_core_connects_to_few_cores_and_all_cores_to_all() {
        for cores in [1, 2, 8, 9, 64, 1000] {
            let mut landed = BTreeSet::new();
            for own in 0..cores {
                let own_landings: BTreeSet<_> = (0..cores).map(|t| landing(ShardId(own), ShardId(t), cores)).collect();
                assert!(own_landings.len() <= usize::from(limits::LINKS_PER_PEER_MAX));
                assert!(own_landings.iter().all(|core| core.0 < cores));
                landed.extend(own_landings);
            }
            assert_eq!(landed.len(), usize::from(cores), "{cores} cores");
        }
        assert_eq!(landing(ShardId(5), ShardId(3), 8), ShardId(3));
    }
}
