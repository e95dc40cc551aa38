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
    fmt,
    future::Future,
    io::{self, IoSliceMut},
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker, ready},
    time::Instant,
};

/// What one send may hold, all its datagrams together.
const SEND_BYTES_MAX: usize = 65_000;
/// Asked of the kernel for each direction; it may give less. A burst that finds no room is lost and sent again.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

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
        Box::pin(Timer(SendWrapper::new(LazyTimer { timers: self.0.0.network.timers.clone(), deadline, armed: None })))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.0.spawn(TaskClass::Replication, future).detach();
    }

    fn wrap_udp_socket(&self, _: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "sockets are opened by bind_quic"))
    }
}

/// quinn moves its deadline with nearly every packet, mostly later: the deadline is only noted, and the timer armed anew
/// when it fires too early or would fire too late.
struct LazyTimer {
    timers: Rc<timers::Timers>,
    deadline: Instant,
    armed: Option<timers::Timer>,
}

struct Timer(SendWrapper<LazyTimer>);

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Timer")
    }
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.0.deadline = deadline;
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let LazyTimer { timers, deadline, armed } = &mut *self.0;
        armed.take_if(|timer| timer.time() > *deadline);
        loop {
            ready!(Pin::new(armed.get_or_insert_with(|| timers.at(*deadline))).poll(context));
            *armed = None;
            if *deadline <= Instant::now() {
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
        let inner = SendWrapper::new(Inner { registration, port });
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
        let Inner { registration, port } = &*self.inner;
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
        let Inner { registration, port } = &*self.inner;
        let readiness = &registration.readiness;
        while readiness.readable.get() {
            match port.with_socket(|socket| port.state.recv(socket.into(), buffers, meta)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.readable.set(false),
                Err(error) if is_about_others(error.kind()) => {}
                result => {
                    // What was not filled has emptied the socket; what comes later is a new edge.
                    readiness.readable.set(!matches!(result, Ok(count) if count < buffers.len()));
                    return Poll::Ready(result);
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
