//! A Unix socket, for clients of this machine: a request takes a good part less of the processor's time than over TCP.
//!
//! The kernel spreads TCP connections over all cores that listen on a port, and cannot do that for a file. So the first core
//! accepts for all, and deals connections out in turn ([`parts`]). While it has no room for more clients, none comes in.
//!
//! Invariants: the file is there while the first core listens; one that a process left behind that was killed is replaced, one
//! that somebody answers at is not, and neither is a file of another kind; whoever stops waiting for a connection loses none.

use super::{
    Handle,
    network::{Network, Registration},
    socket::{Stream, attempt},
};
use crate::env::queue::{self, Receiver, Sender, TrySendError};
use futures_lite::ready;
use mio::{
    Interest,
    net::{UnixListener, UnixStream},
};
use std::{
    cell::{Cell, RefCell},
    fs::{self, Permissions},
    future::poll_fn,
    io,
    os::{
        fd::OwnedFd,
        unix::{
            fs::{FileTypeExt, PermissionsExt},
            net::SocketAddr,
        },
    },
    path::{Path, PathBuf},
    pin::pin,
    rc::Rc,
    task::{Context, Poll},
};

/// Connections that may wait for one core.
const DEALT_MAX: usize = 128;
/// Who may connect: everybody who gets at the folder, as over loopback.
const MODE: u32 = 0o777;

/// What a core needs to take its part of the connections.
pub enum LocalPart {
    /// Accepts, and deals to the others.
    First(Vec<Sender<OwnedFd>>),
    Other(Receiver<OwnedFd>),
}

/// One for each core, the first core's first.
pub fn parts(cores: usize) -> Vec<LocalPart> {
    let (senders, receivers): (Vec<_>, Vec<_>) = (1..cores).map(|_| queue::bounded(DEALT_MAX)).unzip();
    let others = receivers.into_iter().map(LocalPart::Other);
    std::iter::once(LocalPart::First(senders)).chain(others).collect()
}

/// Whether a process may listen at a path: nobody does, and nothing else is there.
pub fn path_is_free(path: &Path) -> io::Result<()> {
    // Which checks its length.
    SocketAddr::from_pathname(path)?;
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // What else could be wrong is wrong with the folder.
            fs::metadata(path.parent().unwrap_or(path)).map(drop)
        }
        Err(error) => Err(error),
        Ok(metadata) if !metadata.file_type().is_socket() => Err(io::ErrorKind::AlreadyExists.into()),
        Ok(_) => match UnixStream::connect(path) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
            // There is one, and it has no time.
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Err(io::ErrorKind::AddrInUse.into()),
        },
    }
}

/// One core's end.
pub struct LocalListener {
    source: Source,
    network: Rc<Network>,
}

enum Source {
    Door(Door),
    /// With those that have come and are not taken yet.
    Dealt(RefCell<(Receiver<OwnedFd>, Vec<OwnedFd>)>),
}

impl LocalListener {
    pub(in crate::env) async fn accept(&self) -> io::Result<Stream> {
        let client = match &self.source {
            Source::Door(door) => door.accept().await?,
            Source::Dealt(dealt) => poll_fn(|context| next_dealt(&mut dealt.borrow_mut(), context)).await?,
        };
        Stream::new(client.into(), &self.network)
    }
}

fn next_dealt(
    (receiver, waiting): &mut (Receiver<OwnedFd>, Vec<OwnedFd>),
    context: &mut Context<'_>,
) -> Poll<io::Result<OwnedFd>> {
    if waiting.is_empty() {
        // Where the first core has shut the door no more will come; a core that shuts its own asks no more.
        let is_open = ready!(pin!(receiver.recv_many(waiting)).poll(context));
        if !is_open {
            return Poll::Pending;
        }
    }
    waiting.pop().map_or(Poll::Pending, |client| Poll::Ready(Ok(client)))
}

impl Handle {
    /// Listens at a path. Every core is to call it with its part of [`parts`].
    pub(in crate::env) fn listen_local(&self, path: &Path, part: LocalPart) -> io::Result<LocalListener> {
        let network = self.0.network.clone();
        let source = match part {
            LocalPart::First(others) => Source::Door(Door::open(path, others, &network)?),
            LocalPart::Other(receiver) => Source::Dealt(RefCell::new((receiver, Vec::new()))),
        };
        Ok(LocalListener { source, network })
    }
}

/// The file itself.
struct Door {
    path: PathBuf,
    socket: UnixListener,
    registration: Registration,
    others: Vec<Sender<OwnedFd>>,
    /// Whose turn it is; after all others it is this core's.
    next: Cell<usize>,
}

impl Drop for Door {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(%error, "cannot remove {}", self.path.display());
        }
    }
}

impl Door {
    fn open(path: &Path, others: Vec<Sender<OwnedFd>>, network: &Rc<Network>) -> io::Result<Door> {
        path_is_free(path)?;
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut socket = UnixListener::bind(path)?;
        let registration = network.register(&mut socket, Interest::READABLE)?;
        let door = Door { path: path.to_owned(), socket, registration, others, next: Cell::new(0) };
        fs::set_permissions(path, Permissions::from_mode(MODE))?;
        Ok(door)
    }

    /// The next connection that is for this core.
    async fn accept(&self) -> io::Result<OwnedFd> {
        let waiters = &self.registration.readiness.reader;
        loop {
            let (client, _) = poll_fn(|context| attempt(context, waiters, || self.socket.accept())).await?;
            if let Some(own) = self.deal(client.into()) {
                return Ok(own);
            }
        }
    }

    /// Gives a connection to the core whose turn it is, unless that is this one or the other takes none.
    fn deal(&self, client: OwnedFd) -> Option<OwnedFd> {
        let turn = self.next.get();
        self.next.set((turn + 1) % (self.others.len() + 1));
        let Some(other) = self.others.get(turn) else { return Some(client) };
        match other.try_send(client) {
            Ok(()) => None,
            Err(TrySendError::Full(client) | TrySendError::Closed(client)) => Some(client),
        }
    }
}
