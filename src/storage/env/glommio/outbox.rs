//! What a core's connections send: kept until its tasks have had their turn, then handed over by one system call.
//!
//! A client on the same machine is woken by the first answer, and takes the processor when the call that sent it returns. Were
//! answers sent one by one, those that are ready together would wait meanwhile, and core and client would take turns for every
//! request. So a short write is copied and done at once, and the pump ([`super::pump`]) sends for all sockets together.
//! The portable back end has no ring for that, and makes one call after the other.
//!
//! Invariants: bytes leave in the order in which they were written, and before the connection is ended from our side; a
//! socket keeps at most [`KEPT_BYTES_MAX`]; the kernel has no pointer to them when [`Outbox::send`] returns.

use super::network::Readiness;
use io_uring::{IoUring, opcode, types};
use mio::net::TcpStream;
use std::{
    cell::{Cell, OnceCell, RefCell},
    io::{self, Write},
    os::fd::AsRawFd,
    rc::{Rc, Weak},
};

/// Longer writes are worth a call of their own.
pub(super) const KEPT_BYTES_MAX: usize = 16 << 10;
/// Sockets that are sent for by one system call.
const SENDS_MAX: usize = 64;
/// A buffer that grew beyond this is given back once it is sent: there may be thousands of connections.
const BUFFER_BYTES_MAX: usize = 4 << 10;

/// What one socket is to send.
#[derive(Default)]
pub(super) struct Outgoing {
    /// It is open as long as there are bytes.
    socket: OnceCell<Weak<TcpStream>>,
    bytes: RefCell<Vec<u8>>,
    /// How many of `bytes` are sent.
    sent: Cell<usize>,
    /// It is in the outbox.
    listed: Cell<bool>,
    /// Why the last bytes could not be sent, for the next write to say.
    error: Cell<Option<io::Error>>,
}

impl Outgoing {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.borrow().is_empty()
    }

    /// Whether the socket has not taken all that it was given.
    pub(super) fn is_stuck(&self) -> bool {
        !self.is_empty() && !self.listed.get()
    }

    /// Keeps bytes, for which there must be room.
    pub(super) fn keep(&self, socket: &Rc<TcpStream>, bytes: &[u8]) {
        self.socket.get_or_init(|| Rc::downgrade(socket));
        self.bytes.borrow_mut().extend_from_slice(bytes);
    }

    /// Whether so many more bytes may be kept.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.bytes.borrow().len().saturating_add(bytes) <= KEPT_BYTES_MAX
    }

    pub(super) fn take_error(&self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)
    }

    /// Forgets what is not sent.
    pub(super) fn clear(&self) {
        let mut bytes = self.bytes.borrow_mut();
        bytes.clear();
        if bytes.capacity() > BUFFER_BYTES_MAX {
            *bytes = Vec::new();
        }
        self.sent.set(0);
    }

    /// Calls `send` with the socket and the bytes that are left, if there are any. Nothing is left of a socket that was closed.
    fn with_rest<T>(&self, send: impl FnOnce(&TcpStream, &[u8]) -> T) -> Option<T> {
        let bytes = self.bytes.borrow();
        let rest = bytes.get(self.sent.get()..).filter(|rest| !rest.is_empty())?;
        let socket = self.socket.get()?.upgrade()?;
        Some(send(&socket, rest))
    }

    /// Takes the result of a send, a count or a negated error number; whether more can be sent at once.
    #[inline]
    fn note(&self, result: i32) -> bool {
        match result {
            0.. => self.sent.set(self.sent.get() + result as usize),
            // The socket's buffer is full: the pump hears when it no longer is.
            _ if -result == libc::EAGAIN => return false,
            _ if -result == libc::EINTR => return true,
            _ => {
                self.error.set(Some(io::Error::from_raw_os_error(-result)));
                self.clear();
                return false;
            }
        }
        if self.sent.get() == self.bytes.borrow().len() {
            self.clear();
        }
        !self.is_empty()
    }
}

/// The sockets of a core that have something to send.
#[derive(Default)]
pub(super) struct Outbox {
    /// `None` on the portable back end.
    ring: Option<RefCell<IoUring>>,
    listed: RefCell<Vec<Rc<Readiness>>>,
    /// The other list's memory, between two sends.
    spare: RefCell<Vec<Rc<Readiness>>>,
}

impl Outbox {
    pub(super) fn with_ring() -> io::Result<Outbox> {
        let builder = IoUring::builder();
        // Only this thread uses it, which saves the kernel some locks. Kernels before 6.1 don't know it.
        let alone = builder.clone().setup_single_issuer().setup_defer_taskrun().build(SENDS_MAX as u32);
        let ring = alone.or_else(|_| builder.build(SENDS_MAX as u32))?;
        Ok(Outbox { ring: Some(RefCell::new(ring)), ..Outbox::default() })
    }

    /// Whether there is something to send.
    pub(super) fn is_wanted(&self) -> bool {
        !self.listed.borrow().is_empty()
    }

    /// Has the next [`Outbox::send`] look at a socket.
    pub(super) fn list(&self, socket: &Rc<Readiness>) {
        if socket.has_outgoing() && !socket.outgoing.listed.replace(true) {
            self.listed.borrow_mut().push(socket.clone());
        }
    }

    /// Sends as much as the sockets take.
    pub(super) fn send(&self) {
        while self.is_wanted() {
            let mut sockets = self.listed.replace(self.spare.take());
            match &self.ring {
                Some(ring) => {
                    sockets.chunks(SENDS_MAX).for_each(|some| self.send_together(&mut ring.borrow_mut(), some))
                }
                None => sockets.iter().for_each(|socket| self.send_one(socket)),
            }
            sockets.clear();
            self.spare.replace(sockets);
        }
    }

    fn send_one(&self, socket: &Rc<Readiness>) {
        unlist(socket);
        let result = socket.outgoing.with_rest(|mut stream, rest| match stream.write(rest) {
            Ok(count) => count as i32,
            Err(error) => -error.raw_os_error().unwrap_or(libc::EIO),
        });
        if result.is_some_and(|result| socket.outgoing.note(result)) {
            self.list(socket);
        }
    }

    fn send_together(&self, ring: &mut IoUring, sockets: &[Rc<Readiness>]) {
        let mut under_way = 0;
        for (index, socket) in sockets.iter().enumerate() {
            unlist(socket);
            let send = socket.outgoing.with_rest(|stream, rest| {
                opcode::Send::new(types::Fd(stream.as_raw_fd()), rest.as_ptr(), rest.len() as u32)
                    .flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
            });
            let Some(send) = send else { continue };
            // SAFETY: nobody touches the bytes before the loop below has seen the end of each send. Covered by
            // `what_is_written_arrives_in_order`.
            match unsafe { ring.submission().push(&send.build().user_data(index as u64)) } {
                Ok(()) => under_way += 1,
                Err(_) => super::fatal("the ring for sends has no room for as many as it was made for"),
            }
        }
        if under_way == 0 {
            return;
        }
        // None of them waits for its socket, so all are over after one call; fewer only if the kernel lacks memory.
        let mut handed_over = ring.submit();
        loop {
            if let Err(error) = handed_over
                && !matches!(error.raw_os_error(), Some(libc::EINTR | libc::EAGAIN | libc::EBUSY))
            {
                super::fatal(&format!("the kernel takes nothing to send: {error}"));
            }
            for completion in ring.completion() {
                under_way -= 1;
                let socket = &sockets[completion.user_data() as usize];
                if socket.outgoing.note(completion.result()) {
                    self.list(socket);
                }
            }
            if under_way == 0 {
                return;
            }
            handed_over = ring.submit_and_wait(under_way);
        }
    }
}

/// Notes that a socket has left the outbox, and sends its datagrams if it has any.
fn unlist(socket: &Readiness) {
    socket.outgoing.listed.set(false);
    if let Some(port) = socket.port.get().and_then(Weak::upgrade) {
        port.send();
        // The set may not tell them: it is asked no more.
        if port.is_empty()
            && let Some(waker) = socket.writer.take()
        {
            waker.wake();
        }
    }
}
