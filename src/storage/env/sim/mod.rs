//! The simulated inhabitant: any number of nodes and cores in one thread, from a seed.
//!
//! What it is: a scheduler that picks among the ready tasks by a seeded stream, a clock that jumps to the next timer
//! when nothing is ready, a disk per node whose unsynced writes may be torn, lost and reordered when the node
//! crashes, and a network that may lose, repeat, delay and reorder the frames between nodes. All cores of all nodes run interleaved; queues between them work as they do on threads.
//!
//! What it does not do: it does not simulate time spent computing, memory limits, or sockets beyond loopback streams
//! (QUIC stays out: nodes exchange frames).
//!
//! Invariants: everything that happens follows from the seed (see [`World::schedule_hash`]); each concern draws
//! from its own stream, so a checker or a fault switched on moves nothing else; a halted node runs no task, starts
//! no operation and completes none; a node that has crashed has no task, and neither has a simulation that was dropped.
//!
//! Start reading at [`Simulation`], then `disk.rs` for what a crash keeps and `frames.rs` for what the network does.

mod disk;
mod file;
mod frames;
mod net;
mod random;
mod scheduler;
#[cfg(test)]
mod tests;

pub use disk::{Disk, Faults};
pub use file::File;
pub use frames::{FrameCounters, FramePort, NetworkFaults};
pub use net::{Listener, Stream};
pub use random::Random;
pub use scheduler::{Sleep, Task};

use super::Env;
use futures_lite::future::BoxedLocal;
use scheduler::Scheduler;
use std::{
    cell::{Cell, RefCell},
    future::{Future, pending},
    net::IpAddr,
    ops::Deref,
    rc::Rc,
    time::Duration,
};

/// Wall clock at the start of every simulation: the first second of 2025.
const WALL_START_MICROS: i64 = 1_735_689_600_000_000;

const MILLION: u128 = 1_000_000;

/// The owner of a [`World`]. Tasks refer to the world that holds them, so only an owner outside can end them: dropping it
/// drops the tasks of all nodes.
pub struct Simulation(World);

/// Simulated nodes, their network and their time. Clones share it, and tasks may hold them.
#[derive(Clone)]
pub struct World(Rc<WorldState>);

struct WorldState {
    scheduler: Scheduler,
    /// For tearing, losing, failing and timing disk operations.
    disk_random: RefCell<Random>,
    /// For what the code under test asks for.
    workload_random: RefCell<Random>,
    network: net::Network,
    frames: frames::Frames,
    next_node: Cell<u32>,
    /// What the resolver knows.
    names: RefCell<Vec<(String, IpAddr)>>,
}

impl Simulation {
    /// An empty world.
    pub fn new(seed: u64) -> Simulation {
        Simulation(World(Rc::new(WorldState {
            scheduler: Scheduler::new(Random::new(seed, 1)),
            disk_random: RefCell::new(Random::new(seed, 2)),
            workload_random: RefCell::new(Random::new(seed, 3)),
            network: net::Network::default(),
            frames: frames::Frames::new(Random::new(seed, 4)),
            next_node: Cell::new(0),
            names: RefCell::default(),
        })))
    }
}

impl Deref for Simulation {
    type Target = World;

    fn deref(&self) -> &World {
        &self.0
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        // After a panic a destructor may find its state half changed, and a second panic would end all tests of the process.
        if !std::thread::panicking() {
            self.0.0.scheduler.end();
        }
    }
}

impl World {
    /// Makes a host name resolve to an address from now on.
    pub fn set_name(&self, host: &str, address: IpAddr) {
        let mut names = self.0.names.borrow_mut();
        names.retain(|(name, _)| name != host);
        names.push((host.to_owned(), address));
    }

    /// A node with a disk: a new one, or what [`Node::crash`] left.
    pub fn node(&self, disk: Disk) -> Node {
        let number = self.0.next_node.get();
        self.0.next_node.set(number + 1);
        Node {
            world: self.0.clone(),
            state: Rc::new(NodeState {
                number,
                disk,
                halted: Cell::new(false),
                reason: RefCell::new(None),
                clock: Cell::default(),
                pace: Cell::new(MILLION),
                sync_latency: Cell::default(),
            }),
        }
    }

    /// Runs until nothing is ready and no timer is set, or for so many steps. True when it came to rest.
    pub fn run(&self, steps_max: u64) -> bool {
        self.0.scheduler.run(steps_max, || false)
    }

    /// Runs a future on a core until it ends, for at most so many steps. `None` when it did not end: its node halted,
    /// or nothing could go on.
    pub fn block_on<T: 'static>(
        &self,
        env: &Env,
        steps_max: u64,
        future: impl Future<Output = T> + 'static,
    ) -> Option<T> {
        let result = Rc::new(RefCell::new(None));
        let ours = result.clone();
        env.spawn(super::TaskClass::Query, async move {
            *ours.borrow_mut() = Some(future.await);
        })
        .detach();
        let watched = result.clone();
        self.0.scheduler.run(steps_max, move || watched.borrow().is_some());
        result.take()
    }

    /// Virtual time since the start.
    pub fn now(&self) -> Duration {
        self.0.scheduler.now()
    }

    /// The [number](Node::number) of the node whose task runs now, or ran last.
    pub fn running(&self) -> u32 {
        self.0.scheduler.running()
    }

    /// Task steps so far.
    pub fn steps(&self) -> u64 {
        self.0.scheduler.steps()
    }

    /// A digest of which task ran when and what the disks did: equal seeds give equal digests.
    pub fn schedule_hash(&self) -> u64 {
        self.0.scheduler.hash()
    }

    /// Switches faults of the network between nodes on and off.
    pub fn set_network_faults(&self, faults: NetworkFaults) {
        self.0.frames.set_faults(faults);
    }

    /// From now on every frame to a machine takes so much longer.
    pub fn set_delay(&self, to: IpAddr, delay: Duration) {
        self.0.frames.set_delay(to, delay);
    }

    /// From now on no frame of the one machine reaches the other. The other direction is cut by itself.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.0.frames.cut(from, to);
    }

    /// Takes back a [`World::cut`].
    pub fn mend(&self, from: IpAddr, to: IpAddr) {
        self.0.frames.mend(from, to);
    }

    /// Takes back every [`World::cut`].
    pub fn mend_all(&self) {
        self.0.frames.mend_all();
    }

    /// What happened to frames so far.
    pub fn frame_counters(&self) -> FrameCounters {
        self.0.frames.counters()
    }

    /// A number from the workload's stream, for tests that make up work.
    pub fn random_u64(&self) -> u64 {
        self.0.workload_random.borrow_mut().next()
    }
}

/// One simulated process and its disk.
#[derive(Clone)]
pub struct Node {
    world: Rc<WorldState>,
    state: Rc<NodeState>,
}

struct NodeState {
    number: u32,
    disk: Disk,
    halted: Cell<bool>,
    reason: RefCell<Option<String>>,
    clock: Cell<WallClock>,
    /// How much passes for its timers while a million does in truth.
    pace: Cell<u128>,
    sync_latency: Cell<Duration>,
}

/// How a machine's wall clock differs from the true time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WallClock {
    /// Microseconds that it is ahead; changing it makes it jump.
    pub ahead_micros: i64,
    /// Microseconds that it gains in every second.
    pub gains_micros: i64,
}

impl Node {
    /// Which process of the simulation it is, counted from 0; every start of a machine is another.
    pub fn number(&self) -> u32 {
        self.state.number
    }

    /// The view of another core of this node. Call it once per core.
    pub fn env(&self) -> Env {
        Env::Sim(Handle { world: self.world.clone(), node: self.state.clone() })
    }

    /// Its disk, to set faults, flip bits and count operations.
    pub fn disk(&self) -> &Disk {
        &self.state.disk
    }

    /// Sets its wall clock. Its timers are not touched.
    pub fn set_clock(&self, clock: WallClock) {
        self.state.clock.set(clock);
    }

    /// Has its timers, and the clock that they go by, gain so many microseconds in every second. Before it runs anything.
    pub fn set_drift(&self, gains_micros: i32) {
        self.state.pace.set(MILLION.saturating_add_signed(gains_micros.into()).max(1));
    }

    /// Has the process stand still, as SIGSTOP does: time passes, and frames wait at its ports.
    pub fn pause(&self) {
        self.world.scheduler.pause_node(self.state.number);
    }

    /// Lets it go on.
    pub fn resume(&self) {
        self.world.scheduler.resume_node(self.state.number);
    }

    /// Sets how much longer than anything else its disk may take to make something safe. Without this a sync is over
    /// before other nodes could have answered, and hardly anything is under way when power is lost.
    pub fn set_sync_latency(&self, longest: Duration) {
        self.state.sync_latency.set(longest);
    }

    /// Whether it stopped: by [`Env::halt`], at the chosen disk operation, or by a crash.
    pub fn is_halted(&self) -> bool {
        self.state.halted.get()
    }

    /// What [`Env::halt`] was told.
    pub fn halt_reason(&self) -> Option<String> {
        self.state.reason.borrow().clone()
    }

    /// How many other handles refer to it: clones, and every [`Env`], file and port. With none left, nothing that it ran is
    /// kept alive through them.
    pub fn other_handles(&self) -> usize {
        Rc::strong_count(&self.state) - 1
    }

    /// Power loss: the node stops and its tasks are gone. Gives what the disk kept: all that was synced and, sector by
    /// sector, some of the rest.
    pub fn crash(&self) -> Disk {
        self.state.halted.set(true);
        let kept = self.state.disk.after_crash(&mut self.world.disk_random.borrow_mut());
        self.world.scheduler.remove_node(self.state.number);
        self.world.network.remove_node(self.state.number);
        self.world.frames.remove_node(self.state.number);
        kept
    }

    /// The process is killed, the machine lives on: everything the kernel took is kept, unsynced or not.
    pub fn kill(&self) -> Disk {
        self.state.halted.set(true);
        let kept = self.state.disk.after_kill();
        self.world.scheduler.remove_node(self.state.number);
        self.world.network.remove_node(self.state.number);
        self.world.frames.remove_node(self.state.number);
        kept
    }
}

/// One core of a simulated node.
#[derive(Clone)]
pub struct Handle {
    world: Rc<WorldState>,
    node: Rc<NodeState>,
}

impl Handle {
    pub(super) fn resolve(&self, host: &str) -> Option<IpAddr> {
        self.world.names.borrow().iter().find(|(name, _)| name == host).map(|(_, address)| *address)
    }

    pub(super) fn now(&self) -> Duration {
        Duration::from_nanos_u128(self.world.scheduler.now().as_nanos() * self.node.pace.get() / MILLION)
    }

    pub(super) fn wall_micros(&self) -> i64 {
        let WallClock { ahead_micros, gains_micros } = self.node.clock.get();
        let passed = i64::try_from(self.world.scheduler.now().as_micros()).unwrap_or(i64::MAX / 2);
        WALL_START_MICROS + passed + ahead_micros + passed * gains_micros / 1_000_000
    }

    pub(super) fn sleep(&self, duration: Duration) -> Sleep<'_> {
        // Rounded up: afterwards so much has passed by its own clock.
        let nanos = (duration.as_nanos() * MILLION).div_ceil(self.node.pace.get());
        self.world.scheduler.sleep(Duration::from_nanos_u128(nanos.min(Duration::MAX.as_nanos())))
    }

    pub(super) fn spawn<T: 'static>(&self, future: BoxedLocal<T>) -> Task<T> {
        self.world.scheduler.spawn(self.node.number, self.node.halted.get(), future)
    }

    /// Yields one time in eight: more would drown the interesting interleavings in noise.
    pub(super) async fn yield_if_needed(&self) {
        if self.world.scheduler.draw(8) == 0 {
            futures_lite::future::yield_now().await;
        }
    }

    pub(super) fn fill_random(&self, bytes: &mut [u8]) {
        self.world.workload_random.borrow_mut().fill(bytes);
    }

    /// Stops the node; nothing of it goes on.
    pub(super) async fn halt(&self, message: &str) -> ! {
        self.stop(message);
        pending().await
    }

    fn stop(&self, reason: &str) {
        if !self.node.halted.replace(true) {
            *self.node.reason.borrow_mut() = Some(reason.to_owned());
            self.world.scheduler.halt_node(self.node.number);
        }
    }
}
