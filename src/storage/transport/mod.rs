//! Row 2: frames between nodes.
//!
//! What it is: one [`Transport`] a core. [`Transport::call`] asks a core of a peer and gives its answer,
//! [`Transport::stream`] gives an answer in chunks, [`Transport::send`] sends a message that nobody answers; what peers ask
//! goes to a [`Handler`]. Underneath are QUIC connections with mutual TLS, one stream for each [`Class`] of traffic, or in
//! the simulator connections that keep what QUIC's do, over a network that loses, repeats and holds up packets.
//!
//! What it promises: little. A message may be lost with its connection, delayed and overtaken. A request is carried out at most once,
//! and its error says whether it may have been ([`crate::error::Effect`]). Nothing is forged: a peer is the node whose
//! certificate it showed. What it does not do: retry, know what a body means, or move a request from the core at which it
//! arrives to the core it is for ([`Request::core`]; see `link.rs` for when these differ).
//!
//! Invariants: everything is bounded, by credit towards a peer that keeps to the rules and by refusal towards one that does
//! not; a peer that breaks the protocol loses its connection, never more; nothing here waits for a handler.
//!
//! Start at [`Transport`]. Then: `link.rs` (connecting on demand), `caller.rs` and `answerer.rs` (the two sides of a
//! connection), `outbox.rs` (what waits to be sent), `frame` (bytes), `quic` and `simulated` (what carries them).

mod answerer;
pub mod authority;
mod caller;
mod carrier;
mod class;
mod clients;
mod credentials;
mod event;
mod failure;
pub mod frame;
mod handshake;
pub mod identity;
pub mod kv;
mod link;
mod local;
mod metrics;
mod options;
mod outbox;
mod quic;
mod reloadable;
mod simulated;
mod sweep;
#[cfg(test)]
mod tests;

pub use answerer::{Chunks, Reply, Request};
pub use class::Class;
pub use clients::{Admission, Admitted, ClientHandler};
pub use credentials::{Credentials, crypto_provider};
pub use link::LinkState;
pub use metrics::Received;
pub use options::{Options, Role, VERSIONS};
pub use reloadable::Reloadable;

use crate::{
    base::{
        boxed::boxed,
        features::{Build, Features},
        ids::{ClusterId, NodeId, ShardId},
        limits,
    },
    env::Env,
    error::{Error, Result},
};
use bytes::Bytes;
use caller::{Ask, Ticket};
use frame::{Body, Message};
use local::Local;
use std::{net::SocketAddr, rc::Rc, time::Duration};

/// Who is at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its number.
    pub node: NodeId,
    /// Its name, which its certificate vouches for.
    pub name: Rc<str>,
    /// The core.
    pub core: ShardId,
    /// Drawn anew when the node starts.
    pub boot: u64,
    /// Names its data folder; 0: it did not say.
    pub folder: u64,
    /// How many cores it has; 0: it did not say.
    pub cores: u16,
    pub affiliation: Affiliation,
    pub build: Rc<Build>,
}

/// Which cluster a node is of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Affiliation {
    /// None if it has not begun, and of a newcomer.
    pub cluster: ClusterId,
    /// What a new cluster begins with, as long as it has not: those who mean different things do not talk to each other.
    pub terms: Rc<str>,
    /// Those that the cluster has enabled.
    pub features: Features,
    /// The node's own `--zone`.
    pub zone: Option<crate::base::zone::Zone>,
}

/// The number of a node that has none yet, and of whoever listens at an address whose node is not known.
pub const ANYBODY: NodeId = NodeId(0);

/// Where a node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// Its name; the certificate it shows must be for it. Of [`ANYBODY`]: the name or address of its host.
    pub name: String,
    /// The UDP address of each of its cores.
    pub cores: Vec<SocketAddr>,
}

/// Takes what peers send. Called among the tasks that talk to other nodes: it must be quick and hand work on.
pub trait Handler {
    /// A request for one answer.
    fn request(&self, request: Request, reply: Reply);

    /// A request for an answer in chunks.
    fn stream(&self, request: Request, chunks: Chunks);

    /// A message that is not answered, for a core of this node.
    fn message(&self, from: &Peer, core: ShardId, class: Class, body: Bytes);
}

/// What is known of the way to one core of a peer.
#[derive(Clone, Debug)]
pub struct LinkStatus {
    /// The core to which it leads.
    pub core: ShardId,
    /// Whether it is there.
    pub state: LinkState,
    /// How long there and back takes, while it is there.
    pub round_trip: Option<Duration>,
    /// Requests that were not answered yet, but for those on a connection that the other side has made.
    pub under_way: usize,
    /// Who was met there last, also if it was refused as one of another cluster.
    pub peer: Option<Peer>,
}

/// A core's way to other nodes. Clones share it.
#[derive(Clone)]
pub struct Transport(Rc<Local>);

impl Transport {
    /// Opens this core's port and takes in what peers send.
    pub async fn open(env: Env, options: Options, handler: Rc<dyn Handler>) -> Result<Transport> {
        Ok(Transport(Local::open(env, options, handler).await?))
    }

    /// The same for any role but [`Role::Member`]: no node can ask it anything.
    pub async fn open_without_peers(env: Env, options: Options) -> Result<Transport> {
        Transport::open(env, options, Rc::new(clients::Clients(None))).await
    }

    /// From now on connections with a client's certificate are taken. Their requests go to this handler and to no other.
    pub fn serve_clients(&self, handler: Rc<dyn ClientHandler>) {
        self.0.clients.replace(Some(handler));
    }

    /// Where this core listens: the port is known when 0 was asked for.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.0.carrier.local_addr()
    }

    /// Notes which cluster this node is of: peers that it meets from now on are told, and compared.
    pub fn set_affiliation(&self, affiliation: Affiliation) {
        self.0.affiliation.replace(affiliation);
    }

    /// Notes where a node is. Connections to cores that are elsewhere now are closed.
    pub fn set_peer(&self, node: NodeId, address: PeerAddress) {
        self.0.set_peer(node, address);
    }

    /// Forgets a node and closes the connections to it; those that it has made stay as long as it wants.
    pub fn remove_peer(&self, node: NodeId) {
        self.0.remove_peer(node);
    }

    /// Closes the connections to a node and makes no new ones. Unlike a removed one, it counts as lost.
    pub fn retire_peer(&self, node: NodeId, name: &str) {
        self.0.retire_peer(node, name);
    }

    /// The address from which the first core of a node last connected. A core sends from where it listens.
    pub fn source_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.0.source_of(node)
    }

    /// Whether the first core of a known node answers at an address, and what it says of itself. The address book stays as it is.
    pub async fn probe(&self, node: NodeId, address: SocketAddr) -> Option<Peer> {
        self.0.probe(node, address).await
    }

    /// Asks a core of a node and waits for its answer, for so long at most. The error's
    /// [`effect`](crate::error::Error::effect) says whether the peer may have acted. Dropping the future cancels the request.
    pub async fn call(
        &self,
        node: NodeId,
        core: ShardId,
        class: Class,
        body: Bytes,
        time_to_live: Duration,
    ) -> Result<Bytes> {
        check_len(&body)?;
        let (caller, metrics) = self.0.caller(node, core)?;
        let began = self.0.env.recently();
        let permit = match caller.try_permit(class, &body) {
            true => Ok(()),
            // Boxed: it is rare, and every call would have to have room for it.
            false => boxed(caller.permit(class, &body, time_to_live)).await,
        };
        let answer = match permit.and_then(|()| caller.ask(Ask { core, class, body, began, time_to_live, credit: 0 })) {
            Ok(ticket) => ticket.answer().await,
            Err(error) => Err(error),
        };
        metrics.call_time.observe_duration(self.0.env.recently().saturating_sub(began));
        if answer.is_err() {
            metrics.calls_failed.increment();
        }
        answer
    }

    /// Asks for an answer in chunks, which must have ended within `time_to_live`.
    pub async fn stream(
        &self,
        node: NodeId,
        core: ShardId,
        class: Class,
        body: Bytes,
        time_to_live: Duration,
    ) -> Result<Answer> {
        check_len(&body)?;
        let (caller, _) = self.0.caller(node, core)?;
        let (began, credit) = (self.0.env.now(), limits::CHUNK_WINDOW_BYTES);
        caller.permit(class, &body, time_to_live).await?;
        caller.ask(Ask { core, class, body, began, time_to_live, credit }).map(Answer)
    }

    /// Sends a message without waiting. False when it is dropped at once: there is no way, or too much waits.
    pub fn send(&self, node: NodeId, core: ShardId, class: Class, body: Bytes) -> bool {
        let Some(metrics) = self.0.peer_metrics(node) else { return false };
        let sent = check_len(&body).is_ok()
            && self.0.caller(node, core).is_ok_and(|(caller, _)| {
                let outbox = caller.out.of(class);
                let room = !caller.out.is_closed() && outbox.len() <= limits::MESSAGE_QUEUE_BYTES_MAX;
                if room {
                    outbox.put(Body::Message(Message { core: u32::from(core.0), body }));
                }
                room
            });
        if sent {
            metrics.messages.increment()
        } else {
            metrics.messages_dropped.increment()
        }
        sent
    }

    /// Whether a core of a node was lost and not met again since: who has others to ask asks them first.
    pub fn has_lost(&self, node: NodeId, core: ShardId) -> bool {
        self.0.has_lost(node, core)
    }

    /// Called at regular times, it closes the connections that were not used for six of these periods, since each costs
    /// keep-alive packets. They are made again on demand. The peers must call it at the same rate.
    pub fn close_unused(&self) {
        self.0.close_unused();
    }

    /// What this core has received in one class of traffic.
    pub fn received(&self, class: Class) -> Received {
        metrics::ClassMetrics::new(&self.0.options.metrics, class).read()
    }

    /// The bytes that this core has received from the node with this name.
    pub fn received_bytes(&self, peer: &str) -> u64 {
        metrics::Metrics::new(&self.0.options.metrics, peer).received_bytes.get()
    }

    /// What is known of the ways to a node that were asked for.
    pub fn status(&self, node: NodeId) -> Vec<LinkStatus> {
        self.0.status(node)
    }

    /// Takes no more requests, lets those under way end, sends what waits, and closes all connections.
    pub async fn close(&self) {
        self.0.close().await;
    }
}

/// What a request counts for: one that is longer than all may be together goes alone.
fn weight(body: &Bytes) -> usize {
    body.len().min(limits::CALL_BYTES_PER_LINK_MAX)
}

#[inline]
fn check_len(body: &Bytes) -> Result<()> {
    match body.len() {
        len if len > limits::FRAME_BODY_BYTES_MAX => Err(failure::too_long(len, limits::FRAME_BODY_BYTES_MAX)),
        _ => Ok(()),
    }
}

/// An answer in chunks. Dropped, it is cancelled.
pub struct Answer(Ticket);

impl Answer {
    /// The next chunk; `None` after the last. As long as nobody asks, only so much is under way.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.0.next().await
    }
}
