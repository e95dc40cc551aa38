//! What a core waits for, outside of itself: its sockets, its file operations, its timers and the messages of other threads, all
//! looked at by one task, the pump ([`super::pump`]).
//!
//! glommio would handle each socket and each file operation by a request on its rings, seen once per round of its
//! executor, and such a round (three rings, two timers, a memory barrier before sleeping) costs more than a point read.
//! So sockets are non-blocking ones in an edge-triggered epoll set, file operations have a ring of their own
//! ([`super::ring`]), and messages come by a [`Doorbell`]. The pump runs among the tasks of its core: it looks what is ready,
//! wakes those tasks, lets them run, and looks again, all within one round of the executor. When nothing comes it
//! sleeps, waiting for the set (which holds that ring and glommio's too), and with it the core.
//!
//! Invariants: an edge is never lost: readiness stays set until a call on the socket says otherwise, and a task waits only
//! after such a call; the pump never sleeps on an unanswered doorbell.
//! Absent: any meaning of the bytes. Start at [`Network::look`].

use super::{
    clock::Clock,
    datagrams::Port,
    dma::{self, Dma},
    doorbell::Doorbell,
    file::FileIo,
    helper::Helper,
    outbox::{Outbox, Outgoing},
    polling::Polling,
    pool::Pool,
    ring::Ring,
    runnable::Runnable,
    scheduler::Scheduler,
    through::Alone,
    timers::Timers,
};
use crate::env::{IoBackend, Stage, backend::Choice, signal::Signal};
use mio::{Events, Interest, Poll, Registry, Token, event::Source, unix::SourceFd};
use quinn::udp::UdpSocketState;
use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    net::UdpSocket,
    os::fd::RawFd,
    rc::{Rc, Weak},
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

/// Events taken by one look.
const EVENTS_PER_LOOK: usize = 256;
/// The ring's place in the set.
const RING: Token = Token(usize::MAX);
/// The doorbell's.
const DOORBELL: Token = Token(usize::MAX - 1);
/// That of glommio's rings.
const GLOMMIO: Token = Token(usize::MAX - 2);

/// One socket's state.
#[derive(Default)]
pub(super) struct Readiness {
    /// Reading may give something. Cleared by a read that had to stop.
    pub readable: Cell<bool>,
    /// The other side has ended its half, or the socket has failed: reading tells, and goes on telling.
    pub hung_up: Cell<bool>,
    pub reader: Cell<Option<Waker>>,
    pub writer: Cell<Option<Waker>>,
    pub outgoing: Outgoing,
    /// Of a socket for datagrams between nodes.
    pub port: OnceCell<Weak<Port>>,
}

impl Readiness {
    /// Whether something waits to be sent.
    pub(super) fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty() || self.port.get().and_then(Weak::upgrade).is_some_and(|port| !port.is_empty())
    }

    fn mark(&self, event: &mio::event::Event) {
        if event.is_read_closed() || event.is_error() {
            self.hung_up.set(true);
        }
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            self.readable.set(true);
            if let Some(waker) = self.reader.take() {
                waker.wake();
            }
        }
        if (event.is_writable() || event.is_write_closed() || event.is_error())
            && let Some(waker) = self.writer.take()
        {
            waker.wake();
        }
    }
}

/// The set and all that the pump looks at.
pub(super) struct Network {
    poll: RefCell<Poll>,
    registry: Rc<Registry>,
    events: RefCell<Events>,
    entries: RefCell<Entries>,
    pub(super) doorbell: Arc<Doorbell>,
    pub(super) files: FileIo,
    /// `None` on a core without glommio.
    pub(super) dma: Option<Rc<Dma>>,
    pub(super) outbox: Outbox,
    /// Who waits for the end of the turn, by stages.
    pub(super) late: [RefCell<Vec<Waker>>; Stage::COUNT],
    /// How many there are in all stages.
    pub(super) late_count: Cell<usize>,
    /// Set when the core runs out of urgent work, or at the deadline. Without a deadline no task waits for it.
    pub(super) idle: Signal,
    pub(super) idle_deadline: Cell<Option<Instant>>,
    /// The turns that are over.
    pub(super) turns: Cell<u64>,
    /// Nobody sends any more what is kept.
    pub(super) ended: Cell<bool>,
    /// For slow system calls.
    pub(super) helper: Helper,
    /// `None` on a core that always sleeps at once.
    pub(super) polling: Option<RefCell<Polling>>,
    pub(super) clock: Rc<Clock>,
    pub(super) timers: Rc<Timers>,
    pub(super) alone: RefCell<Alone>,
    pub(super) runnable: Rc<Runnable>,
    /// The wakers taken from the doorbell; kept for its memory.
    rung: RefCell<Vec<Waker>>,
}

#[derive(Default)]
struct Entries {
    slots: Vec<Option<Rc<Readiness>>>,
    free: Vec<usize>,
}

/// A socket's place in the set; leaves it when dropped.
pub(super) struct Registration {
    pub readiness: Rc<Readiness>,
    pub network: Rc<Network>,
    slot: usize,
}

impl Drop for Registration {
    /// The kernel takes the descriptor out of the set when it is closed. An event that was already taken for a socket
    /// that is gone finds nobody, or wakes the next owner of the place in vain.
    fn drop(&mut self) {
        let mut entries = self.network.entries.borrow_mut();
        entries.slots[self.slot] = None;
        entries.free.push(self.slot);
    }
}

impl Network {
    pub(super) fn new(choice: Choice, glommio_rings: &[RawFd], is_pinned: bool) -> io::Result<Rc<Network>> {
        let poll = Poll::new()?;
        let registry = Rc::new(poll.registry().try_clone()?);
        let (files, outbox) = if choice.backend == IoBackend::Portable {
            (FileIo::Threads { pool: Pool::start()?, log_writer: Helper::start("log-writer")? }, Outbox::default())
        } else {
            let _creating = dma::lock_ring_creation();
            let ring = Ring::new()?;
            registry.register(&mut SourceFd(&ring.descriptor()), RING, Interest::READABLE)?;
            (FileIo::Ring(Box::new(ring)), Outbox::with_ring()?)
        };
        let doorbell = Doorbell::install(mio::Waker::new(&registry, DOORBELL)?);
        for ring in glommio_rings {
            registry.register(&mut SourceFd(ring), GLOMMIO, Interest::READABLE)?;
        }
        let clock = Rc::new(Clock::new());
        let runnable = Runnable::new(Scheduler::new(choice.uses_glommio), &doorbell, &clock);
        Ok(Rc::new(Network {
            poll: RefCell::new(poll),
            registry,
            events: RefCell::new(Events::with_capacity(EVENTS_PER_LOOK)),
            entries: RefCell::default(),
            dma: choice.uses_glommio.then(|| Dma::new(&runnable, glommio_rings.len())),
            runnable,
            doorbell,
            files,
            outbox,
            late: Default::default(),
            late_count: Cell::new(0),
            idle: Signal::new(),
            idle_deadline: Cell::new(None),
            turns: Cell::new(0),
            ended: Cell::new(false),
            // A shard is unpinned under a CPU quota, which polling would use up. The portable back end's threads need the idle time.
            polling: (is_pinned && choice.backend != IoBackend::Portable).then(RefCell::default),
            helper: Helper::start("helper")?,
            clock,
            timers: Rc::default(),
            alone: RefCell::default(),
            rung: RefCell::default(),
        }))
    }

    /// Puts a socket into the set.
    pub(super) fn register(
        self: &Rc<Network>,
        socket: &mut impl Source,
        interest: Interest,
    ) -> io::Result<Registration> {
        let registration = self.place();
        self.registry.register(socket, Token(registration.slot), interest)?;
        Ok(registration)
    }

    /// The same for datagrams between nodes.
    pub(super) fn register_port(
        self: &Rc<Network>,
        state: UdpSocketState,
        socket: UdpSocket,
    ) -> io::Result<(Registration, Rc<Port>)> {
        let registration = self.place();
        let port = Rc::new(Port::new(state, socket, Token(registration.slot), self.registry.clone())?);
        // Nobody has set it before.
        let _ = registration.readiness.port.set(Rc::downgrade(&port));
        Ok((registration, port))
    }

    /// Closes the UDP sockets, whatever still refers to them.
    pub(super) fn close_ports(&self) {
        let entries = self.entries.borrow();
        entries
            .slots
            .iter()
            .flatten()
            .filter_map(|readiness| readiness.port.get()?.upgrade())
            .for_each(|port| port.close());
    }

    fn place(self: &Rc<Network>) -> Registration {
        let slot = {
            let mut entries = self.entries.borrow_mut();
            entries.free.pop().unwrap_or_else(|| {
                entries.slots.push(None);
                entries.slots.len() - 1
            })
        };
        let readiness = Rc::new(Readiness::default());
        self.entries.borrow_mut().slots[slot] = Some(readiness.clone());
        Registration { readiness, network: self.clone(), slot }
    }

    /// Has what a socket keeps sent when the tasks at hand have had their turn.
    pub(super) fn post(&self, socket: &Rc<Readiness>) {
        self.outbox.list(socket);
        if self.ended.get() {
            self.outbox.send();
        }
    }

    /// Looks what is ready and wakes those who wait for it, but for timers; whether there was anything.
    pub(super) fn look(&self) -> bool {
        // What a sleep has found must not be overwritten.
        if self.events.borrow().is_empty() {
            self.take_events(Some(Duration::ZERO));
        }
        self.wake_ready()
    }

    /// Has the thread wait until something is ready or a timer is due, and reads the clock. [`Network::wake_ready`] tells those who wait.
    pub(super) fn wait(&self) -> Instant {
        let began = Instant::now();
        let Some(polling) = &self.polling else {
            self.sleep(began);
            let now = self.clock.read();
            self.runnable.meter.note_wait(now - began);
            return now;
        };
        if self.doorbell.is_rung() || self.timers.is_due(began) {
            self.take_events(Some(Duration::ZERO));
            return self.clock.read();
        }
        let has_work = || {
            self.take_events(Some(Duration::ZERO));
            !self.events.borrow().is_empty() || self.doorbell.is_rung()
        };
        let mut polled_until = began;
        let yield_cpu = || {
            std::thread::yield_now();
            polled_until = Instant::now();
            polled_until
        };
        let mut polling = polling.borrow_mut();
        if !polling.poll(began, has_work, yield_cpu) {
            self.sleep(polled_until);
        }
        let now = self.clock.read();
        let waited = now - began;
        polling.note_wait(waited);
        self.runnable.meter.note_wait(waited);
        now
    }

    #[inline]
    fn sleep(&self, now: Instant) {
        self.take_events(if self.doorbell.may_sleep() { self.timers.next_in(now) } else { Some(Duration::ZERO) });
        self.doorbell.end_sleep();
    }

    fn take_events(&self, patience: Option<Duration>) {
        match self.poll.borrow_mut().poll(&mut self.events.borrow_mut(), patience) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Only a bad descriptor or memory could be the cause: the core would be deaf from now on.
            Err(error) => super::fatal(&format!("cannot look at the sockets: {error}")),
        }
    }

    /// Wakes those who wait for what was found; whether there was anything.
    pub(super) fn wake_ready(&self) -> bool {
        let rung = self.doorbell.answer(&mut self.rung.borrow_mut());
        let collected = self.files.collect();
        let entries = self.entries.borrow();
        let mut ready = false;
        for event in self.events.borrow().iter() {
            // The ring and the doorbell have no entries: they are looked at in any case.
            if let Some(Some(readiness)) = entries.slots.get(event.token().0) {
                readiness.mark(event);
                // It may have been full.
                self.outbox.list(readiness);
                ready = true;
            } else if let (GLOMMIO, Some(dma)) = (event.token(), &self.dma) {
                dma.request_round();
            }
        }
        self.events.borrow_mut().clear();
        rung || collected || ready
    }
}
