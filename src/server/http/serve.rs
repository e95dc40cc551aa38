//! Accepts HTTP connections on one core. Every core has a listener on the same port, and the kernel spreads connections over them.

use super::{
    budget::Budget,
    command::Command,
    connection,
    context::{Answers, Context, LocalFuture},
    routes,
    table::Table,
};
use crate::{
    coordinator::Coordinator,
    env::{Env, Socket, Task, TaskClass},
    error::{Error, Result},
    server::{
        Security,
        auth::{Authenticator, Remote, Strangers},
    },
};
use serde_json::Value;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

/// How long a failing listener rests.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long handlers may take to end after their statements were cancelled.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// The settings of one core's listener.
#[derive(Clone, Debug)]
pub struct Options {
    pub address: SocketAddr,
    /// How long a client may take to send its first request. Bodies get this time too, and more if they are large.
    pub idle_time_max: Duration,
    /// How long a connection may rest between two requests.
    pub keep_alive_max: Duration,
    /// Further connections are closed at once.
    pub connections_max: usize,
    /// Memory for large bodies.
    pub body_bytes_max: usize,
    pub security: Security,
}

impl Options {
    /// The defaults for an address.
    pub fn at(address: SocketAddr) -> Options {
        Options {
            address,
            idle_time_max: Duration::from_secs(10),
            keep_alive_max: Duration::from_secs(120),
            connections_max: 256,
            body_bytes_max: 128 << 20,
            security: Security::default(),
        }
    }
}

/// The listener of one core.
pub struct Server {
    address: SocketAddr,
    accepting: Task<()>,
    connections: Rc<Connections>,
}

/// The tasks of all connections, by number.
struct Connections {
    context: Rc<Context>,
    options: Options,
    strangers: Strangers,
    next: Cell<u64>,
    tasks: RefCell<BTreeMap<u64, Task<()>>>,
}

impl Server {
    /// Starts to listen.
    pub async fn open(env: &Env, answers: Answers, options: Options) -> Result<Server> {
        options.security.check_address(options.address)?;
        let doing = format!("cannot listen for HTTP on {}", options.address);
        let listener = env.listen(options.address).await.map_err(|cause| Error::io(&doing, cause))?;
        let address = listener.local_addr().map_err(|cause| Error::io(&doing, cause))?;
        let (table, budget) = (Table::new(routes::groups())?, Budget::new(options.body_bytes_max));
        let context =
            Rc::new(Context::new(env, answers, table, budget, Authenticator::new(env, options.security.clone())));
        let (strangers, next, tasks) = Default::default();
        let connections = Rc::new(Connections { context, options, strangers, next, tasks });
        let accepting = {
            let (env, connections) = (env.clone(), connections.clone());
            env.clone().spawn(TaskClass::Query, async move {
                loop {
                    match listener.accept().await {
                        Ok(socket) => connections.start(socket),
                        Err(error) => {
                            tracing::warn!(%error, "cannot accept an HTTP connection");
                            env.sleep(ACCEPT_PAUSE).await;
                        }
                    }
                }
            })
        };
        Ok(Server { address, accepting, connections })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Carries out a command that another core has received.
    pub fn run(&self, command: Command) -> LocalFuture<Result<Value>> {
        (self.connections.context.answers.run)(command)
    }

    /// Keeps checking passwords while the node stops, so that its users can watch it.
    pub fn keep_logins(&self, coordinator: Coordinator) {
        self.connections.context.stopping.replace(Some(coordinator));
    }

    /// Waits until no handler is running, for `grace` at most.
    pub async fn drain(&self, grace: Duration) {
        let context = &self.connections.context;
        context.env.timeout(grace, context.until_idle()).await;
    }

    /// Waits briefly for the last handlers and drops what handlers have kept. Call it once the coordinator has shut down, while
    /// the other cores still answer.
    pub async fn finish(&self) {
        self.drain(FINISH_MAX).await;
        self.connections.context.clear_states();
    }

    /// Closes the listener and its connections.
    pub async fn stop(self) {
        self.accepting.cancel().await;
        for (_, task) in self.connections.tasks.take() {
            task.cancel().await;
        }
        self.connections.context.stopping.take();
        self.connections.context.clear_states();
    }
}

impl Connections {
    fn start(self: &Rc<Self>, socket: Socket) {
        if self.tasks.borrow().len() >= self.options.connections_max {
            return;
        }
        let Ok(remote) = socket.peer_addr().map(|address| Remote::at(address, socket.local_addr().ok())) else {
            return;
        };
        let Some(stranger) = self.strangers.admit(&remote, self.options.connections_max / 2) else { return };
        let number = self.next.replace(self.next.get() + 1);
        let place = Place { connections: self.clone(), number };
        let task = self.context.env.spawn(TaskClass::Query, async move {
            connection::serve(&place.connections.context, &place.connections.options, socket, (remote, stranger)).await;
            drop(place);
        });
        self.tasks.borrow_mut().insert(number, task);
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
    }
}
