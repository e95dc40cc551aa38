//! TCP keepalive: how the kernel notices that a peer has vanished without closing its connection.

use super::glommio::set_option;
use mio::net::TcpStream;
use std::{io, os::fd::AsRawFd, rc::Weak};

/// The timers of a TCP connection. Every accepted connection begins with the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// Silence before the first probe.
    pub idle_seconds: i32,
    /// Time between probes.
    pub interval_seconds: i32,
    /// Unanswered probes that end the connection.
    pub count: i32,
    /// How long sent data may stay unacknowledged; 0 leaves that to the kernel.
    pub user_timeout_millis: i32,
}

impl Default for Keepalive {
    /// Two minutes in all. With the kernel's default, a vanished client would hold its locks for over two hours.
    fn default() -> Keepalive {
        Keepalive { idle_seconds: 60, interval_seconds: 10, count: 6, user_timeout_millis: 0 }
    }
}

impl Keepalive {
    /// Turns the probes on for a socket.
    pub fn apply(self, socket: &impl AsRawFd) -> io::Result<()> {
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, self.idle_seconds)?;
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, self.interval_seconds)?;
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_KEEPCNT, self.count)?;
        set_option(socket, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, self.user_timeout_millis)?;
        set_option(socket, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1)
    }
}

/// Changes the timers of an accepted connection that a TLS stream may own. The default is for connections without TCP.
#[derive(Default)]
pub struct KeepaliveControl {
    socket: Weak<TcpStream>,
    current: Keepalive,
}

impl KeepaliveControl {
    pub(super) fn of(socket: Weak<TcpStream>) -> KeepaliveControl {
        KeepaliveControl { socket, current: Keepalive::default() }
    }

    /// Makes no system call unless a timer changes.
    #[inline]
    pub fn set(&mut self, wanted: Keepalive) -> io::Result<()> {
        if wanted == self.current {
            return Ok(());
        }
        self.current = wanted;
        self.socket.upgrade().map_or(Ok(()), |socket| wanted.apply(&*socket))
    }
}
