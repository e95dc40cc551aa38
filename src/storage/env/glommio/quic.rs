//! QUIC on a core: what `quinn` needs from a runtime, made of this core's tasks, timers and socket readiness.
//!
//! What it is: [`Runtime`], which spawns quinn's drivers among the tasks that talk to other nodes, [`Timer`], and
//! [`Socket`], a UDP socket that sends and receives many datagrams by one system call. No thread, no other executor.
//!
//! Invariants: quinn asks for `Send` and `Sync`, which nothing of a core is: the wrappers that say so abort a use from
//! another thread, so endpoints, connections and streams never leave their core. One send stays below what the kernel
//! takes at once ([`SEND_BYTES_MAX`]): a larger one is refused by it, and quinn-udp does not tell.
//! Absent: TLS, streams, frames. Start at [`Handle::bind_quic`].

use super::{Handle, datagrams::Port, network::Registration, timers};
use crate::env::{QuicOptions, TaskClass};
use quinn::{
    AsyncTimer, AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit, UdpSocketState},
};
use send_wrapper::SendWrapper;
use std::{
    cell::Cell,
    fmt,
    future::{Future, poll_fn},
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

/// What one send may hold, all its datagrams together.
const SEND_BYTES_MAX: usize = 65_000;
/// Asked of the kernel for each direction; it may give less. A burst that finds no room is lost and sent again.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// The fewest buffers that a receive offers the kernel. Each costs time to prepare, and most receives find one datagram.
const BATCH_MIN: usize = 4;

/// What quinn is told about the time. A driver asks several times in each step.
#[derive(Clone, Copy)]
enum StepTime {
    NoStep,
    Unread,
    Read(Instant),
}

thread_local! {
    static STEP_TIME: Cell<StepTime> = const { Cell::new(StepTime::NoStep) };
}

/// The time, which stands still during one step of a driver.
#[inline]
fn now() -> Instant {
    match STEP_TIME.get() {
        StepTime::NoStep => Instant::now(),
        StepTime::Read(now) => now,
        StepTime::Unread => {
            let now = Instant::now();
            STEP_TIME.set(StepTime::Read(now));
            now
        }
    }
}

impl Handle {
    /// Opens a UDP port and an endpoint on it.
    pub(in crate::env) fn bind_quic(&self, address: SocketAddr, options: QuicOptions) -> io::Result<quinn::Endpoint> {
        let socket = Socket::bind(self, address, options.mtu_max)?;
        let runtime = Arc::new(Runtime(SendWrapper::new(self.clone())));
        quinn::Endpoint::new_with_abstract_socket(options.endpoint, options.server, Arc::new(socket), runtime)
    }
}

/// A core's runtime as quinn sees it.
struct Runtime(SendWrapper<Handle>);

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runtime")
    }
}

impl quinn::Runtime for Runtime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let alarm = SendWrapper::new(Alarm { timers: self.0.0.network.timers.clone(), armed: None });
        Box::pin(Timer { deadline, wakes: None, alarm })
    }

    fn spawn(&self, mut driver: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let steps = poll_fn(move |context| {
            STEP_TIME.set(StepTime::Unread);
            let polled = driver.as_mut().poll(context);
            STEP_TIME.set(StepTime::NoStep);
            polled
        });
        self.0.spawn(TaskClass::Replication, Box::pin(steps)).detach();
    }

    fn now(&self) -> Instant {
        now()
    }

    fn wrap_udp_socket(&self, _: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "sockets are opened by bind_quic"))
    }
}

/// quinn moves its deadline with nearly every packet, mostly later: the deadline is only noted, and the timer armed anew
/// when it fires too early or would fire too late.
struct Timer {
    deadline: Instant,
    /// When the alarm fires, and which task it wakes.
    wakes: Option<(Instant, Waker)>,
    alarm: SendWrapper<Alarm>,
}

struct Alarm {
    timers: Rc<timers::Timers>,
    armed: Option<timers::Timer>,
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Timer")
    }
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline;
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Timer { deadline, wakes, alarm } = &mut *self;
        // A timer never fires early, so one whose time has not come is still armed.
        if let Some((time, waker)) = wakes
            && now() < *time
            && *time <= *deadline
            && waker.will_wake(context.waker())
        {
            return Poll::Pending;
        }
        let Alarm { timers, armed } = &mut **alarm;
        armed.take_if(|timer| timer.time() > *deadline);
        loop {
            let timer = armed.get_or_insert_with(|| timers.at(*deadline));
            if Pin::new(&mut *timer).poll(context).is_pending() {
                *wakes = Some((timer.time(), context.waker().clone()));
                return Poll::Pending;
            }
            (*armed, *wakes) = (None, None);
            if *deadline <= now() {
                return Poll::Ready(());
            }
        }
    }
}

/// Who waits until the socket takes datagrams again: the drivers of several connections.
#[derive(Default)]
struct SendWaiters {
    blocked: AtomicBool,
    wakers: Mutex<Vec<Waker>>,
}

impl SendWaiters {
    fn wait(&self, waker: &Waker) {
        let mut wakers = self.wakers.lock().unwrap_or_else(PoisonError::into_inner);
        if !wakers.iter().any(|there| there.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }
}

impl Wake for SendWaiters {
    fn wake(self: Arc<Self>) {
        self.blocked.store(false, Ordering::Relaxed);
        let wakers = std::mem::take(&mut *self.wakers.lock().unwrap_or_else(PoisonError::into_inner));
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// The UDP socket of an endpoint.
struct Socket {
    inner: SendWrapper<Inner>,
    waiters: Arc<SendWaiters>,
    /// The largest datagram; not 0.
    mtu_max: u16,
}

struct Inner {
    registration: Registration,
    port: Rc<Port>,
    /// How many buffers the next receive offers.
    batch: Cell<usize>,
    /// The last receive filled them all.
    was_full: Cell<bool>,
}

impl Drop for Inner {
    /// The last words may be among what is kept.
    fn drop(&mut self) {
        self.port.send();
    }
}

impl Socket {
    fn bind(handle: &Handle, address: SocketAddr, mtu_max: u16) -> io::Result<Socket> {
        let socket = UdpSocket::bind(address)?;
        // Makes it non-blocking, and has the kernel join what arrives (GRO).
        let state = UdpSocketState::new((&socket).into())?;
        state.set_send_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES)?;
        state.set_recv_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES)?;
        let (registration, port) = handle.0.network.register_port(state, socket)?;
        let inner =
            SendWrapper::new(Inner { registration, port, batch: Cell::new(BATCH_MIN), was_full: Cell::new(false) });
        Ok(Socket { inner, waiters: Arc::default(), mtu_max: mtu_max.max(1) })
    }
}

/// Errors that say nothing about this socket: a signal, or an earlier datagram that did not arrive.
fn is_about_others(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, HostUnreachable, Interrupted, NetworkUnreachable};
    matches!(kind, Interrupted | ConnectionRefused | ConnectionReset | HostUnreachable | NetworkUnreachable)
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Socket")
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller(self.waiters.clone()))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Inner { registration, port, .. } = &*self.inner;
        if !port.keep(transmit) {
            port.send();
            if !port.keep(transmit) {
                self.waiters.blocked.store(true, Ordering::Relaxed);
                registration.readiness.writer.set(Some(Waker::from(self.waiters.clone())));
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        registration.network.post(&registration.readiness);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let Inner { registration, port, batch, was_full } = &*self.inner;
        // One batch a step, or a flood would keep the core: quinn's own limit goes by the time, which stands still.
        if was_full.take() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let (readiness, offered) = (&registration.readiness, batch.get().min(buffers.len()));
        while readiness.readable.get() {
            match port.with_socket(|socket| port.state.recv(socket.into(), &mut buffers[..offered], meta)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.readable.set(false),
                Err(error) if is_about_others(error.kind()) => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(count) => {
                    // What was not filled has emptied the socket; what comes later is a new edge.
                    readiness.readable.set(count == offered);
                    was_full.set(count == offered);
                    // It grows at once and shrinks slowly, since a batch that is too small costs a system call.
                    batch.set((count * BATCH_MIN).max(offered.saturating_sub(1)).max(BATCH_MIN));
                    return Poll::Ready(Ok(count));
                }
            }
        }
        readiness.reader.set(Some(context.waker().clone()));
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.port.with_socket(UdpSocket::local_addr)
    }

    fn max_transmit_segments(&self) -> usize {
        // Asked each time: it falls to one when the device turns out not to know how.
        self.inner.port.state.max_gso_segments().min(SEND_BYTES_MAX / usize::from(self.mtu_max)).max(1)
    }

    fn max_receive_segments(&self) -> usize {
        // quinn makes room for so many of the largest; the kernel joins no more than an IP packet holds.
        self.inner.port.state.gro_segments().min(usize::from(u16::MAX.div_ceil(self.mtu_max)))
    }

    fn may_fragment(&self) -> bool {
        self.inner.port.state.may_fragment()
    }
}

/// Answers from a flag: quinn asks before every send, not only after one that found no room.
struct Poller(Arc<SendWaiters>);

impl fmt::Debug for Poller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Poller")
    }
}

impl UdpPoller for Poller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.0.blocked.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        self.0.wait(context.waker());
        Poll::Pending
    }
}
