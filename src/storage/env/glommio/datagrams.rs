//! Short datagrams leave when a core's tasks have had their turn, as answers to clients do ([`super::outbox`]).
//!
//! Another node on the same machine would be woken by the first one, and take the processor before the next is written.
//!
//! Invariants: datagrams leave in the order in which they were given; what the kernel has no room for waits and is not
//! lost; a port keeps at most [`KEPT_BYTES_MAX`].
//! Absent: what becomes of them under way, which is quinn's business.

use mio::{Interest, Registry, Token, unix::SourceFd};
use quinn::udp::{Transmit, UdpSocketState};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    io,
    net::UdpSocket,
    os::fd::AsRawFd,
    rc::Rc,
};

/// Enough for one send of the largest kind.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// So much is worth waking the other side for, and not worth copying.
const LONG_BYTES: usize = 12 << 10;

/// A UDP socket, and what it is to send.
pub(super) struct Port {
    pub(super) state: UdpSocketState,
    /// `None` once the core has ended.
    socket: RefCell<Option<UdpSocket>>,
    /// Where to, and so on; with the number of bytes instead of the bytes.
    sends: RefCell<VecDeque<(Transmit<'static>, usize)>>,
    /// Those of all `sends`, behind what is `sent`.
    bytes: RefCell<Vec<u8>>,
    sent: Cell<usize>,
    /// Its place in the core's set.
    token: Token,
    registry: Rc<Registry>,
    /// The set tells when there is room again. At other times it must not: each datagram that leaves makes room.
    waits: Cell<bool>,
}

impl Port {
    /// Puts a socket into the core's set.
    pub(super) fn new(
        state: UdpSocketState,
        socket: UdpSocket,
        token: Token,
        registry: Rc<Registry>,
    ) -> io::Result<Port> {
        registry.register(&mut SourceFd(&socket.as_raw_fd()), token, Interest::READABLE)?;
        let (sends, bytes, sent, waits) = (RefCell::default(), RefCell::default(), Cell::new(0), Cell::new(false));
        Ok(Port { state, socket: RefCell::new(Some(socket)), sends, bytes, sent, token, registry, waits })
    }

    /// Makes a system call on the socket, unless it is closed.
    pub(super) fn with_socket<T>(&self, call: impl FnOnce(&UdpSocket) -> io::Result<T>) -> io::Result<T> {
        self.socket.borrow().as_ref().map_or_else(|| Err(io::ErrorKind::NotConnected.into()), call)
    }

    /// Frees the port, whatever still refers to it: another node of this process may want it.
    pub(super) fn close(&self) {
        self.send();
        self.socket.take();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sends.borrow().is_empty()
    }

    /// Keeps what one send is to transmit, unless it is long and can leave at once; false if there is no room for it.
    pub(super) fn keep(&self, transmit: &Transmit<'_>) -> bool {
        let is_long = transmit.contents.len() >= LONG_BYTES;
        if is_long && self.is_empty() && self.with_socket(|socket| self.state.send(socket.into(), transmit)).is_ok() {
            return true;
        }
        let mut bytes = self.bytes.borrow_mut();
        let has_room = bytes.len() + transmit.contents.len() <= KEPT_BYTES_MAX;
        if has_room {
            bytes.extend_from_slice(transmit.contents);
            self.sends.borrow_mut().push_back((with_contents(transmit, &[]), transmit.contents.len()));
        }
        has_room
    }

    /// Sends until the kernel has no room for more.
    pub(super) fn send(&self) {
        let mut bytes = self.bytes.borrow_mut();
        let mut sends = self.sends.borrow_mut();
        while let Some((head, length)) = sends.front() {
            let end = self.sent.get() + length;
            let transmit = with_contents(head, &bytes[self.sent.get()..end]);
            // Anything but a full buffer is logged and taken as a lost datagram: an error would end the connection. So is a full
            // one of which nobody would tell when it no longer is.
            let result = self.with_socket(|socket| self.state.send(socket.into(), &transmit));
            if matches!(result, Err(error) if error.kind() == io::ErrorKind::WouldBlock) && self.wait(true) {
                return;
            }
            self.sent.set(end);
            sends.pop_front();
        }
        self.wait(false);
        self.sent.set(0);
        bytes.clear();
    }

    /// Has the set tell when there is room, or not; false if it cannot.
    fn wait(&self, waits: bool) -> bool {
        if self.waits.get() == waits {
            return true;
        }
        let interest = if waits { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
        let changed = self
            .with_socket(|socket| self.registry.reregister(&mut SourceFd(&socket.as_raw_fd()), self.token, interest))
            .is_ok();
        if changed {
            self.waits.set(waits);
        }
        changed
    }
}

fn with_contents<'a>(transmit: &Transmit<'_>, contents: &'a [u8]) -> Transmit<'a> {
    let &Transmit { destination, ecn, segment_size, src_ip, .. } = transmit;
    Transmit { destination, ecn, contents, segment_size, src_ip }
}
