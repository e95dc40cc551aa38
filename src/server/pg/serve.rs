//! Accepts connections on one core and runs each in a task of its own.
//!
//! Invariants: an address that is not loopback is refused unless clients must authenticate; a connection has a few
//! seconds and few bytes until it is logged in, and there are at most [`GREETING_MAX`] of those, however many log-ins
//! there are already, so that a cancel request and an honest refusal get through; further ones wait in the kernel's queue;
//! a panic in a session ends that
//! connection only (the task catches it, and everything it held is given back by `Drop`).
//!
//! Stopping: [`Server::stop`] closes the listener and ends sessions that wait outside a transaction at once, the others
//! after their transaction or when the grace is over, and last drops whatever still runs.

use super::{
    backend::{Sessions, Startup},
    connection::{Connection, Shared, Stopping},
    converse::converse,
    engine::Engine,
};
use crate::{
    base::sqlstate::SqlState,
    coordinator::{Coordinator, Principal},
    env::{Env, Listener, Socket, Task, TaskClass, signal::Signal},
    error::{Error, Result},
    server::{
        Security, Tls,
        auth::{Authenticator, Remote, Stranger, Strangers},
        tls::Stream,
    },
};
use futures_lite::{AsyncReadExt, AsyncWriteExt, future::or};
use std::{
    cell::{Cell, RefCell},
    io,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// Connections of a core that are not logged in (yet).
const GREETING_MAX: usize = 512;
/// How long a failing listener rests: it fails when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long the rest of what a client sends is read after its connection failed, so that the error reaches it.
const LINGER_TIME_MAX: Duration = Duration::from_millis(500);
const LINGER_BYTES_MAX: usize = 4 << 20;

/// What a door for PostgreSQL's protocol needs to know.
#[derive(Clone, Debug)]
pub struct Options {
    pub address: SocketAddr,
    /// Sessions of one core, without the places that are reserved for superusers.
    pub sessions_max: usize,
    /// Connections of one core, logged in or not: what descriptors there are for. Further ones wait in the kernel's queue.
    pub connections_max: usize,
    /// Memory of one core for large messages that are being received.
    pub message_bytes_max: usize,
    /// Time a client has to log in. One that must authenticate has twice as much.
    pub login_time_max: Duration,
    pub security: Security,
}

impl Options {
    /// The defaults for an address.
    pub fn at(address: SocketAddr) -> Options {
        Options {
            address,
            sessions_max: 1000,
            connections_max: 1000 + GREETING_MAX,
            message_bytes_max: 256 << 20,
            login_time_max: Duration::from_secs(5),
            security: Security::default(),
        }
    }
}

/// The open door of one core.
pub struct Server {
    env: Env,
    shared: Rc<Shared>,
    address: SocketAddr,
    accepting: Vec<Task<()>>,
    connections: Rc<Connections>,
}

/// The tasks of all connections, by number.
#[derive(Default)]
struct Connections {
    login_time_max: Duration,
    connections_max: usize,
    next: Cell<u64>,
    tasks: RefCell<std::collections::BTreeMap<u64, Task<()>>>,
    greeting: Cell<usize>,
    strangers: Strangers,
    /// Set when a client has logged in or has not.
    greeted: Signal,
    /// Set when a connection ends.
    ended: Signal,
}

impl Server {
    /// Opens the door to a coordinator. `local`: where clients of this machine come in beside the address.
    pub async fn open(
        env: &Env,
        coordinator: Coordinator,
        options: Options,
        local: Option<Listener>,
    ) -> Result<Server> {
        coordinator.set_sessions_max(options.sessions_max);
        let authenticator = Authenticator::new(env, options.security.clone());
        let engine = Engine { coordinator: coordinator.clone(), authenticator };
        let server = Server::open_with(env, engine, options, local).await?;
        coordinator.set_pg_port(server.address.port());
        Ok(server)
    }

    /// Listens for a node that does not serve yet: every client is refused with 57P03 and the text of `reason`.
    pub(crate) async fn open_refusing(env: &Env, reason: Box<dyn Fn() -> String>, options: Options) -> Result<Server> {
        Server::open_with(env, NotServing(reason, options.security.clone()), options, None).await
    }

    /// Opens the door to any sessions.
    pub(super) async fn open_with<C: Sessions + 'static>(
        env: &Env,
        sessions: C,
        options: Options,
        local: Option<Listener>,
    ) -> Result<Server> {
        options.security.check_address(options.address)?;
        let doing = format!("cannot listen for PostgreSQL clients on {}", options.address);
        let listener = env.listen(options.address).await.map_err(|cause| Error::io(&doing, cause))?;
        let address = listener.local_addr().map_err(|cause| Error::io(&doing, cause))?;
        let shared = Shared::new(options.sessions_max, options.message_bytes_max, sessions.text_bytes_max());
        let connections = Rc::new(Connections {
            login_time_max: options.login_time_max,
            connections_max: options.connections_max,
            ..Connections::default()
        });
        let sessions = Rc::new(sessions);
        let accept = |listener| {
            let accepting = accept_all(env.clone(), listener, shared.clone(), connections.clone(), sessions.clone());
            env.spawn(TaskClass::Query, accepting)
        };
        let accepting = std::iter::once(listener).chain(local).map(accept).collect();
        Ok(Server { env: env.clone(), shared, address, accepting, connections })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Logged-in sessions.
    pub fn sessions(&self) -> usize {
        self.shared.sessions()
    }

    /// Whether each session is ended as soon as it is outside a transaction.
    pub fn set_draining(&self, is_draining: bool) {
        self.shared.stop(if is_draining { Stopping::Idle } else { Stopping::No });
    }

    /// Takes no more connections and lets sessions finish their statements and transactions for `grace`. Then `give_up` is
    /// called, which is to end the statements that still run, and all connections end.
    pub async fn stop(self, grace: Duration, give_up: impl FnOnce()) {
        for accepting in self.accepting {
            accepting.cancel().await;
        }
        self.shared.stop(Stopping::Idle);
        let moment = (grace / 20).max(Duration::from_millis(1));
        self.env.timeout(moment, self.connections.all_ended()).await;
        let sessions = self.shared.sessions();
        if sessions > 0 {
            tracing::info!(sessions, "waiting up to {grace:?} for open transactions to finish");
            self.env.timeout(grace.saturating_sub(moment), self.connections.all_ended()).await;
        }
        give_up();
        self.shared.stop(Stopping::All);
        self.env.timeout(LINGER_TIME_MAX * 2, self.connections.all_ended()).await;
        let left = std::mem::take(&mut *self.connections.tasks.borrow_mut());
        for (_, task) in left {
            task.cancel().await;
        }
    }
}

/// Stands in for the coordinator while the node starts.
struct NotServing(Box<dyn Fn() -> String>, Security);

impl Sessions for NotServing {
    type Session = crate::coordinator::Session;

    fn text_bytes_max(&self) -> usize {
        0
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        self.1.tls()
    }

    fn open_session(&self, _: &Principal, _: Startup) -> Result<Self::Session> {
        // The reason names the other nodes, and this client has not authenticated.
        let reason = if self.1.is_required(None) { String::new() } else { format!(": {}", (self.0)()) };
        let message = format!("the database system is starting up{reason}");
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
            .with_hint("Start the other nodes of the cluster and connect again. `distdb status` shows the progress."))
    }

    async fn cancel(&self, _: i32, _: &[u8]) {}
}

async fn accept_all<C: Sessions + 'static>(
    env: Env,
    listener: Listener,
    shared: Rc<Shared>,
    connections: Rc<Connections>,
    sessions: Rc<C>,
) {
    loop {
        connections.room().await;
        match listener.accept().await {
            Ok(stream) => connections.start(&env, stream, &shared, &sessions),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from a PostgreSQL client");
                env.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Connections {
    /// Waits while too many clients have not logged in, or there are too many in all.
    async fn room(&self) {
        while self.greeting.get() >= GREETING_MAX || self.tasks.borrow().len() >= self.connections_max {
            or(self.greeted.wait(), self.ended.wait()).await;
        }
    }

    /// Starts a task for a connection.
    fn start<C: Sessions + 'static>(self: &Rc<Self>, env: &Env, stream: Socket, shared: &Rc<Shared>, sessions: &Rc<C>) {
        let remote = remote_of(&stream);
        let Some(stranger) = self.strangers.admit(&remote, GREETING_MAX.min(self.connections_max) / 2) else { return };
        let number = self.next.get();
        self.next.set(number + 1);
        let place = Place { connections: self.clone(), number };
        let greeting = Greeting::new(self, stranger);
        let task = {
            let (env, shared, sessions) = (env.clone(), shared.clone(), sessions.clone());
            env.clone().spawn(TaskClass::Query, async move {
                let _place = place;
                run(&env, (stream, remote), shared, &*sessions, greeting).await;
            })
        };
        self.tasks.borrow_mut().insert(number, task);
    }

    async fn all_ended(&self) {
        while !self.tasks.borrow().is_empty() {
            self.ended.wait().await;
        }
    }
}

/// Counts a connection that is not logged in, until it is or ends.
struct Greeting {
    connections: Rc<Connections>,
    _stranger: Stranger,
}

impl Greeting {
    fn new(connections: &Rc<Connections>, stranger: Stranger) -> Greeting {
        connections.greeting.set(connections.greeting.get() + 1);
        Greeting { connections: connections.clone(), _stranger: stranger }
    }
}

impl Drop for Greeting {
    fn drop(&mut self) {
        self.connections.greeting.set(self.connections.greeting.get() - 1);
        self.connections.greeted.set();
    }
}

/// A connection's place among the tasks, given back however it ends.
struct Place {
    connections: Rc<Connections>,
    number: u64,
}

impl Drop for Place {
    fn drop(&mut self) {
        // The task is ending by itself: there is nothing to cancel.
        if let Ok(mut tasks) = self.connections.tasks.try_borrow_mut()
            && let Some(task) = tasks.remove(&self.number)
        {
            task.detach();
        }
        self.connections.ended.set();
    }
}

fn remote_of(stream: &Socket) -> Remote {
    // A Unix socket has no address.
    let Ok(address) = stream.peer_addr() else { return Remote::local() };
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    Remote::at(address, stream.local_addr().ok())
}

async fn run<C: Sessions>(
    env: &Env,
    (stream, remote): (Socket, Remote),
    shared: Rc<Shared>,
    sessions: &C,
    greeting: Greeting,
) {
    let deadline =
        env.sleep(greeting.connections.login_time_max * if sessions.authentication().is_some() { 2 } else { 1 });
    let keepalive = stream.keepalive_control();
    let (connection, failure) = converse((stream, keepalive), shared, sessions, &remote, deadline, greeting).await;
    tracing::debug!(remote = remote.name, ?failure, "a PostgreSQL client's connection is over");
    linger(env, connection).await;
}

/// Says the last words, ends our half and reads what the client still sends: to close with bytes unread would reset the connection, and the
/// client would lose the error that was just sent.
async fn linger(env: &Env, mut connection: Connection<Stream<Socket>>) {
    let rest = async {
        let stream = &mut connection.stream;
        connection.output.flush(stream).await?;
        stream.close().await?;
        let mut scratch = vec![0; 16 << 10];
        let mut left = LINGER_BYTES_MAX;
        while left > 0 {
            match stream.read(&mut scratch).await? {
                0 => break,
                count => left = left.saturating_sub(count),
            }
        }
        io::Result::Ok(())
    };
    let late = async {
        env.sleep(LINGER_TIME_MAX).await;
        Ok(())
    };
    if let Err(error) = or(rest, late).await {
        tracing::trace!(%error, "closing a connection");
    }
}
