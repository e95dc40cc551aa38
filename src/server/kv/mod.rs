//! The key-value protocol (`proto/kv.proto`), which drivers and routers speak over QUIC.
//!
//! Each request is a task on the core that received it. [`guard`] authenticates it, [`records`] turns calls into those of
//! `coordinator::Records`, as the HTTP routes do, and [`sql`] runs statements. [`batch`] serves many operations at once.
//!
//! Invariant: a write runs to its end even if its client has gone.

mod batch;
mod guard;
mod records;
mod rows;
mod sql;

use self::{guard::Guard, records::Target};
use super::{Security, auth::Authenticator};
use crate::{
    base::sqlstate::SqlState,
    coordinator::{Coordinator, DEFAULT_NAMESPACE},
    env::TaskClass,
    error::{Error, Result},
    transport::{
        self, Admission, ClientHandler, Reply,
        kv::{Call, Members, Outcome, Request, Response, batch::unpack},
    },
};
use bytes::Bytes;
use prost::Message;
use std::{net::SocketAddr, rc::Rc, time::Duration};

/// The settings of one core's server.
#[derive(Clone, Debug)]
pub struct Options {
    /// Memory for the requests in flight.
    pub request_bytes_max: usize,
    /// On a single node, whose topology has neither: the address of its first core, and how many cores take clients.
    pub single_node: Option<(SocketAddr, u16)>,
    pub security: Security,
}

/// Serves the clients of one core.
pub struct Server {
    coordinator: Coordinator,
    admission: Rc<Admission>,
    guard: Guard,
    options: Options,
}

impl Server {
    /// A server for [`Transport::serve_clients`](transport::Transport::serve_clients).
    pub fn new(coordinator: Coordinator, options: Options) -> Rc<Server> {
        let guard = Guard::new(Authenticator::new(coordinator.shard().env(), options.security.clone()));
        Rc::new(Server { coordinator, admission: Admission::new(options.request_bytes_max), guard, options })
    }

    /// Refuses further requests with 57P01, so that drivers turn to other nodes. Waits for those in flight, for `grace` at most.
    pub async fn drain(&self, grace: Duration) {
        self.admission.close();
        self.coordinator.shard().env().timeout(grace, self.admission.until_idle()).await;
    }

    async fn answer(&self, certificate: &str, request: Request, reply: &Reply) -> Result<Bytes> {
        let (coordinator, routes) = (&self.coordinator, self.coordinator.routes());
        let namespace = namespace_of(&request);
        let principal = self.guard.authenticate(coordinator, certificate, request.login.as_ref()).await?;
        if let Some(call) = &request.call {
            guard::authorize(coordinator, &principal, namespace, call).await?;
        }
        let mut map_version = routes.version();
        let (outcome, session) = match &request.call {
            None => {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "the request has no call that this node knows",
                )
                .with_hint("proto/kv.proto of the node's version lists the calls."));
            }
            Some(Call::Ping(_)) => (Outcome::Members(self.complete(routes.members())), String::new()),
            Some(call @ (Call::GetPartitionMap(_) | Call::UpdatePartitionMap(_) | Call::UpdateHashRing(_))) => {
                if !matches!(call, Call::GetPartitionMap(_)) {
                    Box::pin(routes.refresh()).await;
                }
                let mut map = Box::pin(routes.partition_map(namespace)).await?;
                (map.members, map_version) = (map.members.map(|members| self.complete(members)), routes.version());
                (Outcome::Map(map), String::new())
            }
            Some(Call::Execute(call) | Call::ExecuteDdl(call)) => {
                let (rows, session) = Box::pin(sql::execute(coordinator, &principal, &request, call, reply)).await?;
                (Outcome::Rows(rows), session)
            }
            Some(call @ (Call::GetRow(_) | Call::PutRow(_) | Call::DeleteRow(_) | Call::ListRows(_))) => {
                let target = Target::of(coordinator, &principal, namespace, &request)?;
                let found = coordinator.count_kv_request(Box::pin(rows::run(&target, call, request.direct))).await?;
                (Outcome::TableRows(found), target.session())
            }
            Some(call) => {
                let target = Target::of(coordinator, &principal, namespace, &request)?;
                let outcome = match target.redirect(&request).await? {
                    Some(not_owner) => Outcome::NotOwner(not_owner),
                    None => coordinator.count_kv_request(target.run(call)).await?,
                };
                (outcome, target.session())
            }
        };
        let session = if session == request.session { String::new() } else { session };
        Ok(Response { session, map_version, result: Some(outcome) }.encode_to_vec().into())
    }

    fn complete(&self, mut members: Members) -> Members {
        if let Some(((address, cores), own)) = self.options.single_node.zip(members.nodes.first_mut()) {
            (own.host, own.port, own.cores) = (address.ip().to_string(), address.port().into(), cores.into());
        }
        members
    }
}

fn namespace_of(request: &Request) -> &str {
    if request.namespace.is_empty() { DEFAULT_NAMESPACE } else { &request.namespace }
}

impl ClientHandler for Server {
    fn request(self: Rc<Self>, request: transport::Request, reply: Reply) {
        let certificate = request.from.name;
        let parsed = self.admission.admit(request.body.len()).and_then(|it| Ok((it, Request::parse(request.body)?)));
        let (admitted, request) = match parsed {
            Ok(parsed) => parsed,
            Err(error) => return reply.send(Err(error)),
        };
        match unpack(&request) {
            Ok(Some(items)) => {
                return batch::serve(self, batch::Received { certificate, request, items, admitted }, reply);
            }
            Ok(None) => {}
            Err(error) => return reply.send(Err(error)),
        }
        let env = self.coordinator.shard().env().clone();
        let work = async move {
            let answer = self.answer(&certificate, request, &reply).await;
            reply.send(answer);
            drop(admitted);
        };
        env.spawn(TaskClass::Query, work).detach();
    }
}
