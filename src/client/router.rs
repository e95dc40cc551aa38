//! The routing tier: serves the key-value protocol, and delivers each request as a driver does.
//!
//! Logins, session tokens and contexts pass through unchanged, and a transaction's id names its node. So a router keeps only caches, and a
//! client may change routers between any two calls.

use super::{
    DriverOptions,
    dispatch::{Delivery, Dispatcher, ping},
    scatter,
};
use crate::{
    base::sqlstate::SqlState,
    env::{
        self, Env, TaskClass,
        queue::{self, Receiver, Sender},
        threads::{self, RuntimeThread},
    },
    error::{Error, Result},
    transport::{
        self, Admission, ClientHandler, Reply, Role, Transport,
        kv::{Call, Outcome, PartitionMap, Request, batch},
    },
};
use bytes::Bytes;
use prost::Message;
use std::{net::SocketAddr, rc::Rc, time::Duration};

/// Memory for the requests in flight.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// A running router. It stops when it is dropped, after the requests in flight.
pub struct Router {
    address: SocketAddr,
    /// Nothing is sent: the thread stops when the queue is closed.
    running: Option<(Sender<()>, RuntimeThread<()>)>,
}

impl Router {
    /// Connects to a cluster, and then listens at a UDP address. The certificate must be for the host that clients name: see
    /// `distdb cert client --host`. `options.load_balance_reads` spreads the reads of all clients; `options.timeout` is not used,
    /// since each request has its client's.
    pub fn start(address: SocketAddr, options: DriverOptions) -> Result<Router> {
        if options.login.is_some() {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "a router has no password of its own")
                .with_hint("Give it to the drivers. The router passes on the login of each."));
        }
        let ((stop, stopped), (report, reported)) = (queue::bounded(1), flume::bounded(1));
        let thread = threads::start_runtime("router", move |env| run(env, address, options, report, stopped));
        let thread = thread.map_err(|cause| Error::io("cannot start the router's thread", cause))?;
        match reported.recv() {
            Ok(address) => Ok(Router { address: address?, running: Some((stop, thread)) }),
            Err(_) => Err(Error::io(
                "cannot start the router",
                thread.join().err().unwrap_or(std::io::ErrorKind::Other.into()),
            )),
        }
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let Some((stop, thread)) = self.running.take() else { return };
        drop(stop);
        if let Err(error) = thread.join() {
            tracing::error!(%error, "the router did not shut down cleanly");
        }
    }
}

async fn run(
    env: Env,
    address: SocketAddr,
    options: DriverOptions,
    report: flume::Sender<Result<SocketAddr>>,
    mut stopped: Receiver<()>,
) {
    let dispatcher = match Dispatcher::open(&env, &options).await {
        Ok(dispatcher) => dispatcher,
        Err(error) => return drop(report.send(Err(error))),
    };
    let listening = async {
        match dispatcher.send(ping(), &Delivery { node: None, timeout: options.timeout }).await {
            // A node that asks for a login is there. The clients will bring theirs.
            Err(error) if error.state() != SqlState::INVALID_AUTHORIZATION_SPECIFICATION => return Err(error),
            _ => {}
        }
        Transport::open_without_peers(env.clone(), options.transport(Role::Router, address, env::wall_seconds())?).await
    };
    match listening.await {
        Ok(listener) => {
            let (admission, dispatcher) = (Admission::new(REQUEST_BYTES_MAX), dispatcher.clone());
            let spreads_reads = options.load_balance_reads;
            listener.serve_clients(Rc::new(Relay { env, dispatcher, admission, spreads_reads }));
            drop(report.send(Ok(listener.local_addr().unwrap_or(address))));
            while stopped.recv_many(&mut Vec::new()).await {}
            listener.close().await;
        }
        Err(error) => drop(report.send(Err(error))),
    }
    dispatcher.close().await;
}

struct Relay {
    env: Env,
    dispatcher: Rc<Dispatcher>,
    admission: Rc<Admission>,
    spreads_reads: bool,
}

impl Relay {
    async fn pass_on(&self, body: Bytes, deadline: Duration) -> Result<Bytes> {
        let (_admitted, mut request) = (self.admission.admit(body.len())?, Request::parse(body)?);
        if let Some(items) = batch::unpack(&request)? {
            return scatter::pass_on(&self.env, &self.dispatcher, &request, &items, deadline).await;
        }
        request.read_from_any |= self.spreads_reads;
        let delivery = Delivery { node: None, timeout: deadline.saturating_sub(self.env.recently()) };
        if matches!(request.call, Some(Call::GetPartitionMap(_))) {
            // Only a node knows whether this client may see what another one has brought into the cache.
            self.dispatcher.ask_node(&request, &delivery).await?;
        }
        let mut response = self.dispatcher.send(request, &delivery).await?;
        if let Some(Outcome::Members(members) | Outcome::Map(PartitionMap { members: Some(members), .. })) =
            &mut response.result
        {
            members.is_router = true;
        }
        Ok(response.encode_to_vec().into())
    }
}

impl ClientHandler for Relay {
    fn request(self: Rc<Self>, request: transport::Request, reply: Reply) {
        let env = self.env.clone();
        let work = async move { reply.send(self.pass_on(request.body, request.deadline).await) };
        env.spawn(TaskClass::Query, work).detach();
    }
}
