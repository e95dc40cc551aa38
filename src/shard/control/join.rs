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
/// For how long a node without a token asks again. The cluster may have no majority until this node takes part as a founder.
const ASK_AGAIN_MAX: Duration = Duration::from_secs(2);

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

    /// Closes its transport.
    pub async fn close(&self) {
        self.transport.close().await;
    }

    /// Who is there now. Connects, if nobody is.
    fn peer(&self) -> Option<Peer> {
        self.transport.send(ANYBODY, ShardId(0), Class::Operations, Bytes::new());
        self.transport.status(ANYBODY).into_iter().find(|link| link.state == LinkState::Connected)?.peer
    }

    /// Asks to be taken in. Asked twice by the same folder, it is carried out once.
    async fn ask(&self, newcomer: &Newcomer) -> Result<Topology> {
        let request = Request::of(calls::ChangeTopology { change: Change::Join(Box::new(newcomer.clone())) });
        let body = codec::encode_request(CLUSTER_SYSTEM_TABLET, &request, None, codec::CatalogForm::Version)?;
        let answer = self.transport.call(ANYBODY, ShardId(0), Class::Operations, body, ANSWER_MAX).await?;
        let topology = codec::decode::<Result<Response>>(&answer, None)??.into_reply::<calls::ChangeTopology>()?;
        Ok(Arc::unwrap_or_clone(topology))
    }
}

/// Asks each in turn until one says that the node is a member; gives the topology with it in.
pub async fn join(env: &Env, contacts: &[Contact], newcomer: &Newcomer) -> Result<Topology> {
    let until = env.now() + JOIN_MAX;
    loop {
        let mut refusals = Vec::new();
        for contact in contacts {
            match contact.ask(newcomer).await {
                // The leader's disk may have room again soon, or another node may take over.
                Err(error) if is_transient(&error) || error.state() == SqlState::DISK_FULL => refusals.push(error),
                answer => return answer,
            }
        }
        if env.now() >= until {
            return Err(not_joined(refusals));
        }
        env.sleep(PAUSE).await;
    }
}

/// The error for the refusals of the last round. A full disk shows that the cluster was reached, so it is reported as it is.
fn not_joined(mut refusals: Vec<Error>) -> Error {
    if let Some(full) = refusals.iter().position(|error| error.state() == SqlState::DISK_FULL) {
        return refusals
            .swap_remove(full)
            .with_hint("Free disk space on the cluster's nodes, and start this node again.");
    }
    let error = Error::new(SqlState::CONNECTION_FAILURE, "no node of the cluster lets this one join")
        .with_hint("Is one running at --join, and is its certificate for that host (`distdb cert node --host`)?");
    match refusals.pop() {
        Some(last) => error.with_detail(last.message().to_string()).with_cause(last),
        None => error,
    }
}

/// What a node without a token finds at its contacts.
pub enum Discovery {
    /// The other nodes of a new cluster.
    Founders(Vec<Member>),
    /// A running cluster, which has taken it in as the replacement of a lost node.
    Joined(Box<Topology>),
}

/// Waits until there is a node at each contact, or a cluster admits `own`. Fails if one is of a cluster that does not know it.
pub async fn discover(env: &Env, contacts: &[Contact], own: &Member) -> Result<Discovery> {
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
            let until = env.now() + ASK_AGAIN_MAX;
            let is_due = peer.affiliation.cluster != ClusterId::default() && asked.insert(address);
            while is_due && env.now() < until {
                match contact.ask(&newcomer).await {
                    Ok(topology) if topology.member(&own.name).is_some_and(|(_, member)| member.is_replacement) => {
                        return Ok(Discovery::Joined(Box::new(topology)));
                    }
                    Ok(_) => break,
                    Err(error) if is_transient(&error) => env.sleep(PAUSE).await,
                    Err(refusal) => {
                        return Err(refusal.with_detail(format!("The cluster of the node at {address} has begun.")));
                    }
                }
            }
            members.push(Member::new(&peer.name, address, peer.cores));
        }
        let awaited = awaited.join(", ");
        if awaited.is_empty() {
            return Ok(Discovery::Founders(members));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_stays_full_is_reported_whichever_node_was_asked_last() {
        let state = |states: &[SqlState]| not_joined(states.iter().map(|it| Error::new(*it, "no")).collect()).state();
        assert_eq!(state(&[SqlState::DISK_FULL, SqlState::CANNOT_CONNECT_NOW]), SqlState::DISK_FULL);
        assert_eq!(state(&[SqlState::CANNOT_CONNECT_NOW]), SqlState::CONNECTION_FAILURE);
    }
}
