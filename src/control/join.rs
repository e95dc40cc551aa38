//! How a node that is no member yet finds its cluster.
//!
//! One that has a token asks any node to take it in, which passes the question on ([`join`]). Those that are to begin a cluster
//! know each other by address alone; names and cores are in what every node says first on a connection ([`discover`]). That decides
//! nothing: each makes a plan of it, and the cluster begins only if all have made the same (`bootstrap.rs`).

use super::bootstrap::LOOK_EVERY;
use crate::{
    base::{
        ids::{ClusterId, ShardId},
        sqlstate::SqlState,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::{Change, Member, Newcomer, Topology},
    env::Env,
    error::{Error, Result},
    rpc::{Request, Response, calls, codec},
    transport::{self, ANYBODY, Chunks, Class, Handler, LinkState, Peer, PeerAddress, Reply, Transport},
};
use bytes::Bytes;
use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

/// How long one node has to answer, and all of them.
const ANSWER_MAX: Duration = Duration::from_secs(15);
const JOIN_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

/// The way to whoever listens at an address.
pub struct Contact {
    address: SocketAddr,
    transport: Transport,
}

impl Contact {
    /// Takes a transport over. `host` is the name or address that the certificate there must be for.
    pub fn new(transport: Transport, host: &str, address: SocketAddr) -> Contact {
        transport.set_peer(ANYBODY, PeerAddress { name: host.to_owned(), cores: vec![address] });
        Contact { address, transport }
    }

    /// Who is there now. Connects, if nobody is.
    fn peer(&self) -> Option<Peer> {
        self.transport.send(ANYBODY, ShardId(0), Class::Operations, Bytes::new());
        self.transport.status(ANYBODY).into_iter().find(|link| link.state == LinkState::Connected)?.peer
    }

    /// Asks to be taken in. Asked twice by the same folder, it is carried out once.
    async fn ask(&self, newcomer: &Newcomer) -> Result<Topology> {
        let mut body = CLUSTER_SYSTEM_TABLET.0.to_le_bytes().to_vec();
        codec::encode(
            &Request::of(calls::ChangeTopology { change: Change::Join(Box::new(newcomer.clone())) }),
            None,
            &mut body,
        )?;
        let answer = self.transport.call(ANYBODY, ShardId(0), Class::Operations, body.into(), ANSWER_MAX).await?;
        let topology = codec::decode::<Result<Response>>(&answer, None)??.into_reply::<calls::ChangeTopology>()?;
        Ok(Arc::unwrap_or_clone(topology))
    }
}

/// Asks each in turn until one says that the node is a member; gives the topology with it in.
pub async fn join(env: &Env, contacts: &[Contact], newcomer: &Newcomer) -> Result<Topology> {
    let until = env.now() + JOIN_MAX;
    loop {
        let mut last = None;
        for contact in contacts {
            match contact.ask(newcomer).await {
                Err(error) if is_transient(&error) => last = Some(error),
                answer => return answer,
            }
        }
        if env.now() >= until {
            let error = Error::new(SqlState::CONNECTION_FAILURE, "no node of the cluster lets this one join")
                .with_hint(
                    "Is one running at --join, and is its certificate for that host (`distdb cert node --host`)?",
                );
            return Err(match last {
                Some(last) => error.with_detail(last.message().to_string()).with_cause(last),
                None => error,
            });
        }
        env.sleep(PAUSE).await;
    }
}

/// Waits until there is a node at each contact, and gives them. Fails if one is of a cluster that does not know `own`.
pub async fn discover(env: &Env, contacts: &[Contact], own: &Member) -> Result<Vec<Member>> {
    let newcomer = Newcomer { token: String::new(), member: own.clone() };
    let (mut asked, mut told) = (BTreeSet::new(), String::new());
    loop {
        let (mut members, mut awaited) = (Vec::new(), Vec::new());
        for contact in contacts {
            let (address, Some(peer)) = (contact.address, contact.peer()) else {
                awaited.push(contact.address.to_string());
                continue;
            };
            // It may have begun with this node, which was stopped before it knew: then it says yes, or has no majority.
            if peer.affiliation.cluster != ClusterId::default()
                && asked.insert(address)
                && let Err(refusal) = contact.ask(&newcomer).await
                && !is_transient(&refusal)
            {
                return Err(refusal.with_detail(format!("The cluster of the node at {address} has begun.")));
            }
            members.push(Member::new(&peer.name, address, peer.cores));
        }
        let awaited = awaited.join(", ");
        if awaited.is_empty() {
            return Ok(members);
        }
        if awaited != told {
            tracing::info!("waiting for other nodes of the new cluster: nobody was met at {awaited} yet");
            told = awaited;
        }
        env.sleep(LOOK_EVERY).await;
    }
}

fn is_transient(error: &Error) -> bool {
    let state = error.state();
    [SqlState::CANNOT_CONNECT_NOW, SqlState::ADMIN_SHUTDOWN].contains(&state) || state.as_str().starts_with("08")
}

/// Answers nobody: who is no member has nothing to say.
pub struct Nobody;

impl Handler for Nobody {
    fn request(&self, _request: transport::Request, reply: Reply) {
        reply.send(Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "this node is no member yet")));
    }

    fn stream(&self, _request: transport::Request, chunks: Chunks) {
        chunks.finish(Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "this node is no member yet")));
    }

    fn message(&self, _from: &Peer, _core: ShardId, _class: Class, _body: Bytes) {}
}
