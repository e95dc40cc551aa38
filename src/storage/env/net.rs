//! Sockets: connections and who accepts them, UDP.

use super::{KeepaliveControl, glommio as real, sim};
use futures_lite::{AsyncRead, AsyncWrite};
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

/// Accepts connections on one core.
pub struct Listener(ListenerInner);

enum ListenerInner {
    Glommio(real::Listener),
    Local(real::LocalListener),
    Sim(sim::Listener),
}

impl Listener {
    pub(super) fn from_glommio(listener: real::Listener) -> Listener {
        Listener(ListenerInner::Glommio(listener))
    }

    pub(super) fn from_local(listener: real::LocalListener) -> Listener {
        Listener(ListenerInner::Local(listener))
    }

    pub(super) fn from_sim(listener: sim::Listener) -> Listener {
        Listener(ListenerInner::Sim(listener))
    }

    /// Waits for a connection. Dropping the future loses none.
    pub async fn accept(&self) -> io::Result<Socket> {
        match &self.0 {
            ListenerInner::Glommio(listener) => Ok(Socket::from_glommio(listener.accept().await?)),
            ListenerInner::Local(listener) => Ok(Socket::from_glommio(listener.accept().await?)),
            ListenerInner::Sim(listener) => Ok(Socket::from_sim(listener.accept().await?)),
        }
    }

    /// Where it listens: the port is known when 0 was asked for. A Unix socket has no such address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            ListenerInner::Glommio(listener) => listener.local_addr(),
            ListenerInner::Local(_) => Err(io::ErrorKind::Unsupported.into()),
            ListenerInner::Sim(listener) => Ok(listener.local_addr()),
        }
    }
}

/// A connection of one core, by TCP or a Unix socket: `AsyncRead` and `AsyncWrite` (closing the writer ends our half).
pub struct Socket(StreamInner);

enum StreamInner {
    Glommio(real::Stream),
    Sim(sim::Stream),
}

impl Socket {
    pub(super) fn from_glommio(stream: real::Stream) -> Socket {
        Socket(StreamInner::Glommio(stream))
    }

    pub(super) fn from_sim(stream: sim::Stream) -> Socket {
        Socket(StreamInner::Sim(stream))
    }

    /// Who is at the other end, if it is TCP.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            StreamInner::Glommio(stream) => stream.peer_addr(),
            StreamInner::Sim(stream) => Ok(stream.peer_addr()),
        }
    }

    /// Our own end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            StreamInner::Glommio(stream) => stream.local_addr(),
            StreamInner::Sim(stream) => Ok(stream.local_addr()),
        }
    }

    /// Lets the caller change the TCP timers for as long as the connection is open.
    pub fn keepalive_control(&self) -> KeepaliveControl {
        match &self.0 {
            StreamInner::Glommio(stream) => stream.keepalive_control(),
            StreamInner::Sim(_) => KeepaliveControl::default(),
        }
    }

    /// Sends small writes at once instead of gathering them (TCP_NODELAY).
    pub fn set_nodelay(&self, on: bool) -> io::Result<()> {
        match &self.0 {
            StreamInner::Glommio(stream) => stream.set_nodelay(on),
            StreamInner::Sim(_) => Ok(()),
        }
    }
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            StreamInner::Glommio(stream) => Pin::new(stream).poll_read(context, into),
            StreamInner::Sim(stream) => Pin::new(stream).poll_read(context, into),
        }
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            StreamInner::Glommio(stream) => Pin::new(stream).poll_write(context, bytes),
            StreamInner::Sim(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            StreamInner::Glommio(stream) => Pin::new(stream).poll_flush(context),
            StreamInner::Sim(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            StreamInner::Glommio(stream) => Pin::new(stream).poll_close(context),
            StreamInner::Sim(stream) => Pin::new(stream).poll_close(context),
        }
    }
}

/// A UDP socket of one core.
pub struct UdpSocket(UdpInner);

enum UdpInner {
    Glommio(real::Udp),
}

impl UdpSocket {
    pub(super) fn from_glommio(socket: real::Udp) -> UdpSocket {
        UdpSocket(UdpInner::Glommio(socket))
    }

    /// Sends one datagram.
    pub async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<usize> {
        match &self.0 {
            UdpInner::Glommio(socket) => socket.send_to(bytes, to).await,
        }
    }

    /// Waits for one datagram; what does not fit in `into` is lost.
    pub async fn recv_from(&self, into: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match &self.0 {
            UdpInner::Glommio(socket) => socket.recv_from(into).await,
        }
    }

    /// Our own end.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            UdpInner::Glommio(socket) => socket.local_addr(),
        }
    }
}

/// A TCP port that no other process gets until this is dropped. Listeners of this process do.
pub struct HeldPort(#[expect(dead_code, reason = "it is there to be dropped")] Option<std::os::fd::OwnedFd>);

/// Holds a port for listeners that are opened later.
pub fn hold_port(address: SocketAddr) -> io::Result<HeldPort> {
    port_is_free(address, Transport::Tcp)?;
    // The last connections of another program may keep it from being held, for a minute. They do not keep anybody from listening.
    Ok(HeldPort(real::bound(address, false).ok()))
}

/// Whether a process may listen on an address now. With SO_REUSEPORT, which every core's listener sets, a second process
/// would share the port without an error.
pub fn port_is_free(address: SocketAddr, transport: Transport) -> io::Result<()> {
    match transport {
        Transport::Tcp => std::net::TcpListener::bind(address).map(drop),
        Transport::Udp => std::net::UdpSocket::bind(address).map(drop),
    }
}

/// What a port is one of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Udp,
}
