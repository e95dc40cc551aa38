//! The network between simulated nodes: frames from port to port, and what may happen to them on the way.
//!
//! A frame takes some time, may be lost, repeated, held up, or overtaken by later ones; machines can be cut off from each
//! other, in one direction or in both; a sender may learn that a way is gone. Nothing is forged or changed. Frames between
//! two ports keep their order unless the fault that lets them be overtaken strikes. Whoever waits at a port takes what is
//! due: no task stands behind a frame.
//!
//! Faults go by machine (its IP address), so that a node that restarts is still cut off.

use super::{Handle, Random, WorldState, scheduler::Scheduler};
use crate::base::hash::HashMap;
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    rc::{Rc, Weak},
    task::{Poll, Waker},
    time::Duration,
};

/// Frames that wait at one port before further ones are lost, as a full socket loses datagrams.
const PORT_FRAMES_MAX: usize = 4096;
/// Every frame takes between this and twice as long.
const LATENCY: Duration = Duration::from_micros(50);

/// What may happen to frames on the way, each so many times in a million. All off by default.
#[derive(Clone, Copy, Debug, Default)]
pub struct NetworkFaults {
    /// Frames that never arrive.
    pub dropped: u32,
    /// Frames that arrive twice.
    pub duplicated: u32,
    /// Frames that are held up for up to [`NetworkFaults::delay_max`], and all behind them.
    pub delayed: u32,
    /// Frames that are held up as long, while others pass them.
    pub reordered: u32,
    /// Frames whose sender is told that the way they took is gone; they may arrive, or not.
    pub broken: u32,
    /// How long.
    pub delay_max: Duration,
}

/// How often each thing happened to a frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameCounters {
    /// Handed in.
    pub sent: u64,
    /// Taken out at the other side, copies included.
    pub delivered: u64,
    /// Lost by chance.
    pub dropped: u64,
    /// Sent twice.
    pub duplicated: u64,
    /// Held up with all behind them.
    pub delayed: u64,
    /// Held up while others passed.
    pub reordered: u64,
    /// The sender was told that the way is gone.
    pub broken: u64,
    /// Lost because the machines were cut off from each other.
    pub cut_off: u64,
    /// Lost because nobody listened.
    pub unreachable: u64,
    /// Lost because the port was full.
    pub overflowed: u64,
}

type Port = Rc<RefCell<Inbox>>;

struct Frame {
    due: Duration,
    number: u64,
    from: SocketAddr,
    bytes: Bytes,
}

#[derive(Default)]
struct Inbox {
    node: u32,
    /// By the time they are due.
    frames: VecDeque<Frame>,
    /// Who waits for the next one.
    waker: Option<Waker>,
    /// When it will be woken, and the number of that timer.
    timer: Option<(Duration, u64)>,
}

impl Inbox {
    fn put(&mut self, frame: Frame) {
        let at = self.frames.partition_point(|before| before.due <= frame.due);
        self.frames.insert(at, frame);
    }

    /// Takes the next frame if it is due.
    fn take(&mut self, now: Duration) -> Option<Frame> {
        self.frames.pop_front_if(|next| next.due <= now)
    }

    /// Has whoever waits woken when the next frame is due.
    fn set_timer(&mut self, scheduler: &Scheduler) {
        let (Some(waker), Some(&Frame { due, .. })) = (&self.waker, self.frames.front()) else { return };
        if let Some((at, timer)) = self.timer.filter(|(at, _)| *at > scheduler.now()) {
            if at <= due {
                return;
            }
            scheduler.cancel(at, timer);
        }
        self.timer = Some((due, scheduler.wake_at(due, waker.clone())));
    }
}

/// All ports, and the state of the ways between them.
pub(super) struct Frames {
    random: RefCell<Random>,
    faults: Cell<NetworkFaults>,
    counters: Cell<FrameCounters>,
    ports: RefCell<BTreeMap<SocketAddr, Weak<RefCell<Inbox>>>>,
    /// When the last frame that keeps its order is due, by the two ports.
    last_due: RefCell<HashMap<(SocketAddr, SocketAddr), Duration>>,
    /// From and to.
    cut: RefCell<BTreeSet<(IpAddr, IpAddr)>>,
    /// How much longer the frames to a machine take.
    delays: RefCell<BTreeMap<IpAddr, Duration>>,
    next: Cell<u64>,
}

impl Frames {
    pub(super) fn new(random: Random) -> Frames {
        Frames {
            random: RefCell::new(random),
            faults: Cell::default(),
            counters: Cell::default(),
            ports: RefCell::default(),
            last_due: RefCell::default(),
            cut: RefCell::default(),
            delays: RefCell::default(),
            next: Cell::new(0),
        }
    }

    pub(super) fn set_faults(&self, faults: NetworkFaults) {
        self.faults.set(faults);
    }

    pub(super) fn counters(&self) -> FrameCounters {
        self.counters.get()
    }

    pub(super) fn set_delay(&self, to: IpAddr, delay: Duration) {
        self.delays.borrow_mut().insert(to, delay);
    }

    pub(super) fn cut(&self, from: IpAddr, to: IpAddr) {
        self.cut.borrow_mut().insert((from, to));
    }

    pub(super) fn mend(&self, from: IpAddr, to: IpAddr) {
        self.cut.borrow_mut().remove(&(from, to));
    }

    pub(super) fn mend_all(&self) {
        self.cut.borrow_mut().clear();
    }

    pub(super) fn remove_node(&self, node: u32) {
        let lives = |port: &Weak<RefCell<Inbox>>| port.upgrade().is_some_and(|inbox| inbox.borrow().node != node);
        self.ports.borrow_mut().retain(|_, port| lives(port));
    }

    fn count(&self, change: impl FnOnce(&mut FrameCounters)) {
        let mut counters = self.counters.get();
        change(&mut counters);
        self.counters.set(counters);
    }

    /// True so many times in a million, and then counted.
    fn strikes(&self, times: u32, change: impl FnOnce(&mut FrameCounters)) -> bool {
        let strikes = self.random.borrow_mut().in_a_million(times);
        if strikes {
            self.count(change);
        }
        strikes
    }

    fn draw(&self, bound: Duration) -> Duration {
        Duration::from_nanos(self.random.borrow_mut().below(bound.as_nanos() as u64 + 1))
    }

    /// False when the sender learns that the way is gone.
    fn send(&self, scheduler: &Scheduler, from: SocketAddr, to: SocketAddr, frame: &Bytes) -> bool {
        self.count(|counters| counters.sent += 1);
        let faults = self.faults.get();
        let is_there = !self.strikes(faults.broken, |counters| counters.broken += 1);
        if self.cut.borrow().contains(&(from.ip(), to.ip())) {
            self.count(|counters| counters.cut_off += 1);
        } else if !self.strikes(faults.dropped, |counters| counters.dropped += 1) {
            self.carry(scheduler, from, to, frame);
            if self.strikes(faults.duplicated, |counters| counters.duplicated += 1) {
                self.carry(scheduler, from, to, frame);
            }
        }
        is_there
    }

    fn carry(&self, scheduler: &Scheduler, from: SocketAddr, to: SocketAddr, frame: &Bytes) {
        let Some(port) = self.ports.borrow().get(&to).and_then(Weak::upgrade) else {
            return self.count(|counters| counters.unreachable += 1);
        };
        let due = self.due(scheduler.now(), from, to);
        let mut inbox = port.borrow_mut();
        if inbox.frames.len() >= PORT_FRAMES_MAX {
            return self.count(|counters| counters.overflowed += 1);
        }
        let number = self.next.get();
        self.next.set(number + 1);
        inbox.put(Frame { due, number, from, bytes: frame.clone() });
        inbox.set_timer(scheduler);
    }

    /// When a frame arrives.
    fn due(&self, now: Duration, from: SocketAddr, to: SocketAddr) -> Duration {
        let faults = self.faults.get();
        let due = now + LATENCY + self.draw(LATENCY) + self.delays.borrow().get(&to.ip()).copied().unwrap_or_default();
        if self.strikes(faults.reordered, |counters| counters.reordered += 1) {
            return due + self.draw(faults.delay_max);
        }
        let delayed = self.strikes(faults.delayed, |counters| counters.delayed += 1);
        let due = if delayed { due + self.draw(faults.delay_max) } else { due };
        let mut last_due = self.last_due.borrow_mut();
        let last = last_due.entry((from, to)).or_default();
        *last = due.max(*last);
        *last
    }
}

/// A simulated core's door to other nodes.
pub struct FramePort {
    world: Rc<WorldState>,
    halted: Rc<super::NodeState>,
    address: SocketAddr,
    inbox: Port,
}

impl Handle {
    pub(in crate::env) fn bind_frames(&self, mut address: SocketAddr) -> io::Result<FramePort> {
        if address.port() == 0 {
            address.set_port(self.world.network.free_port());
        }
        let mut ports = self.world.frames.ports.borrow_mut();
        if ports.get(&address).is_some_and(|port| port.strong_count() > 0) {
            return Err(io::Error::from(io::ErrorKind::AddrInUse));
        }
        let inbox = Rc::new(RefCell::new(Inbox { node: self.node.number, ..Inbox::default() }));
        ports.insert(address, Rc::downgrade(&inbox));
        Ok(FramePort { world: self.world.clone(), halted: self.node.clone(), address, inbox })
    }
}

impl FramePort {
    /// Our own end.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Sends a frame; nobody says whether it arrives. False when nothing more can be sent the way that it took.
    pub fn send_to(&self, frame: &Bytes, to: SocketAddr) -> bool {
        self.halted.halted.get() || self.world.frames.send(&self.world.scheduler, self.address, to, frame)
    }

    /// Waits for a frame.
    pub async fn recv_from(&self) -> (SocketAddr, Bytes) {
        let scheduler = &self.world.scheduler;
        let Frame { number, from, bytes, .. } = poll_fn(|context| {
            let mut inbox = self.inbox.borrow_mut();
            if let Some(frame) = inbox.take(scheduler.now()) {
                return Poll::Ready(frame);
            }
            if !inbox.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                inbox.waker = Some(context.waker().clone());
                if let Some((at, timer)) = inbox.timer.take() {
                    scheduler.cancel(at, timer);
                }
            }
            inbox.set_timer(scheduler);
            Poll::Pending
        })
        .await;
        scheduler.note(number << 8 | 0xF0);
        self.world.frames.count(|counters| counters.delivered += 1);
        (from, bytes)
    }
}
