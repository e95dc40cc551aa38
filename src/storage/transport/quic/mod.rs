//! Frames over QUIC: connecting, being connected to, and the end of it.
//!
//! The side that connects opens a stream for each class; the first, for control, begins with the hellos. What then goes
//! over them is in `streams.rs`. Priorities of the streams make control leave before bulk, and the windows are such that
//! one class cannot use up what the others need.
//!
//! Invariant: connections and streams stay on this core. A peer that breaks the protocol is closed with a code
//! ([`Code`]), and so is one that is not who it should be.

mod configs;
mod streams;

use super::{
    ANYBODY, Class, Local, Options, Peer, Role,
    caller::Caller,
    carrier::{Carrier, Conversation},
    credentials::Tls,
    frame::{self, Body, Decoder, Open},
    handshake::{self, Refusal},
    link::{Link, PATIENCE},
    outbox::Outboxes,
};
use crate::{
    base::{limits, sqlstate::SqlState},
    env::{Env, PeerSocket, QuicOptions, TaskClass},
    error::{Error, Result},
};
use configs::{ConfigCache, Configs};
use quinn::{ConnectionError, VarInt};
use std::{cell::Cell, net::SocketAddr, rc::Rc, sync::Arc, time::Duration};
use streams::{FirstStream, Streams, read_frame};

/// How long the peers may take to learn that this side has closed.
const GOODBYE_TIME: Duration = Duration::from_secs(1);

/// Why a connection was closed, as the other side sees it.
#[derive(Clone, Copy, Debug)]
enum Code {
    /// In peace.
    Done = 0,
    /// Frames that make no sense.
    Protocol = 1,
    /// Not the peer that was meant, or no version in common.
    Refused = 2,
}

fn code(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}

/// The endpoint of one core.
pub(super) struct Quic {
    endpoint: quinn::Endpoint,
    configs: ConfigCache,
    /// Of the start; it only tells who a peer is, which a renewal does not change.
    tls: Tls,
    /// Connections from others.
    incoming: Cell<usize>,
    /// Cloned by each connection from a client, to count them.
    clients: Rc<()>,
}

/// The label of all clients in the metrics. No node can have this name.
const CLIENTS: &str = "(clients)";

/// A peer acknowledges after so many datagrams, or after this time if it has nothing to send before: most acknowledgements
/// travel with something else then. Who may have fewer on the way, after losses, waits that long for the next ones at most.
const DATAGRAMS_PER_ACKNOWLEDGEMENT: u32 = 8;
const ACKNOWLEDGEMENT_DELAY_MAX: Duration = Duration::from_millis(5);

/// Assumed until it is measured. By quinn's own guess a node that was not up yet is tried again only after a second.
const FIRST_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Datagrams of the largest kind that may be under way at first. By quinn's own window, which is for small ones, a handshake and one
/// probe for jumbo frames leave no room even for the reason why a connection is refused.
const FIRST_WINDOW_DATAGRAMS: u64 = 10;

fn transport_config(options: &Options) -> Result<quinn::TransportConfig> {
    let idle = quinn::IdleTimeout::try_from(options.idle_timeout).map_err(|_| {
        let message = format!("the idle timeout {:?} is too long", options.idle_timeout);
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
    })?;
    let all = limits::STREAM_WINDOW_BYTES * Class::ALL.len() as u32;
    let mut discovery = quinn::MtuDiscoveryConfig::default();
    discovery.upper_bound(options.mtu_max);
    let mut acknowledgements = quinn::AckFrequencyConfig::default();
    acknowledgements
        .ack_eliciting_threshold(VarInt::from_u32(DATAGRAMS_PER_ACKNOWLEDGEMENT - 1))
        .max_ack_delay(Some(ACKNOWLEDGEMENT_DELAY_MAX));
    let mut congestion = quinn::congestion::CubicConfig::default();
    congestion.initial_window(FIRST_WINDOW_DATAGRAMS * u64::from(options.mtu_max));
    let mut config = quinn::TransportConfig::default();
    config
        .congestion_controller_factory(Arc::new(congestion))
        .max_concurrent_bidi_streams(VarInt::from_u32(Class::ALL.len() as u32))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(VarInt::from_u32(limits::STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(all))
        // Twice: what was read but not acknowledged counts too.
        .send_window(u64::from(all) * 2)
        .initial_rtt(FIRST_ROUND_TRIP)
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(options.keep_alive))
        .mtu_discovery_config(Some(discovery))
        .ack_frequency_config(Some(acknowledgements));
    Ok(config)
}

/// Since the Unix epoch.
fn seconds(env: &Env) -> u64 {
    u64::try_from(env.wall_micros() / 1_000_000).unwrap_or(0)
}

impl Quic {
    pub async fn open(env: &Env, options: &Options, tls: Tls) -> Result<Carrier> {
        let configs = ConfigCache::new(&tls, transport_config(options)?);
        let server = quinn::ServerConfig::clone(&configs.current(options, seconds(env))?.server);
        let mut endpoint = quinn::EndpointConfig::default();
        endpoint.max_udp_payload_size(options.mtu_max.max(1472)).map_err(|error| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("the largest datagram is refused: {error}"))
        })?;
        let quic = QuicOptions {
            endpoint,
            server: (options.role != Role::Client).then_some(server),
            mtu_max: options.mtu_max,
        };
        let doing = format!("cannot listen for peers on UDP {}", options.address);
        let socket = env.bind_peers(options.address, Some(quic)).await;
        match socket.map_err(|error| Error::io(doing, error))? {
            PeerSocket::Quic(endpoint) => {
                Ok(Carrier::Quic(Quic { endpoint, configs, tls, incoming: Cell::new(0), clients: Rc::default() }))
            }
            PeerSocket::Frames(_) => Err(Error::internal("a door of the simulator was asked for QUIC")),
        }
    }

    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.endpoint.local_addr().ok()
    }

    fn configs(&self, local: &Local) -> Result<Rc<Configs>, Refusal> {
        self.configs.current(&local.options, seconds(&local.env)).map_err(|error| Refusal(error.message().to_owned()))
    }

    pub async fn connect(&self, link: &Rc<Link>, caller: &Rc<Caller>) -> Result<quinn::Connection, Refusal> {
        let (env, time) = (&link.local.env, link.connect_timeout());
        match env.timeout(time, self.dial(link, caller)).await {
            Some(result) => result,
            None => Err(Refusal(format!("nobody answers within {time:?}"))),
        }
    }

    async fn dial(&self, link: &Rc<Link>, caller: &Rc<Caller>) -> Result<quinn::Connection, Refusal> {
        let (local, target) = (&link.local, &link.target);
        let is_client = local.options.role == Role::Client;
        let to = (if is_client { ANYBODY } else { target.node }, target.core);
        let name = match to.0 {
            ANYBODY => target.name.to_string(),
            _ => self.tls.server_name(&target.name).map_err(|error| Refusal(error.message().to_owned()))?,
        };
        let connecting = self.endpoint.connect_with(self.configs(local)?.client.clone(), target.address, &name);
        let connection = connecting.map_err(|error| Refusal(error.to_string()))?.await;
        let connection = connection.map_err(|error| Refusal(explain(&error)))?;
        let guard = Guard { connection: connection.clone(), kept: false };
        let explained = |error: ConnectionError| Refusal(explain(&error));
        let (mut send, receive) = connection.open_bi().await.map_err(explained)?;
        let hello = handshake::hello(&local.options, local.boot, &local.affiliation.borrow(), to);
        // If it cannot be written, reading tells why.
        let _ = send.write_chunk(frame::encode(Body::Hello(hello))).await;
        let mut control = FirstStream { send, receive, decoder: Decoder::default() };
        let first = read_frame(&mut control.receive, &mut control.decoder).await;
        // The end of the connection says more than the end of a stream.
        let first = first.map_err(|why| Refusal(connection.close_reason().map_or(why, |end| explain(&end))))?;
        let Some(Body::Hello(answer)) = first else { return Err(Refusal("the first frame is no Hello".into())) };
        let (peer, _version) = handshake::check_answer(&local.options, &local.affiliation.borrow(), to, &answer)?;
        // A router's certificate is valid for its host, too.
        if !is_client && !self.tls.nodes_of(&connection).contains(&answer.name) {
            return Err(Refusal(format!("it says to be node \"{}\", but its certificate does not", answer.name)));
        }
        link.meet(peer.clone())?;
        let conversation = Conversation::new(caller.clone());
        conversation.answer_by(local.answerer(peer, caller));
        let streams = Streams::new(local, connection.clone(), conversation, link.metrics.clone());
        streams.start(Class::Control, control);
        for class in Class::ALL.into_iter().skip(1) {
            let (mut send, receive) = connection.open_bi().await.map_err(explained)?;
            let open = frame::encode(Body::Open(Open { class: class.index() as u32 }));
            send.write_chunk(open).await.map_err(|error| Refusal(error.to_string()))?;
            streams.start(class, FirstStream { send, receive, decoder: Decoder::default() });
        }
        let measured = connection.clone();
        link.connected(move || measured.rtt());
        Ok(guard.keep())
    }

    /// Takes in connections of peers, for ever.
    pub async fn accept(&self, local: &Rc<Local>) {
        while let Some(incoming) = self.endpoint.accept().await {
            // A sender gets a place only after it has shown that it receives at its address (RFC 9000, 8.1.2).
            if !incoming.remote_address_validated() {
                // It fails only for an address that is validated.
                let _ = incoming.retry();
                continue;
            }
            if self.incoming.get() >= limits::INCOMING_LINKS_MAX {
                tracing::warn!(from = %incoming.remote_address(), "too many connections from peers; refused one");
                incoming.refuse();
                continue;
            }
            let serving = Serving::new(local);
            let serve = async move {
                let from = incoming.remote_address();
                if let Err(Refusal(why)) = serving.serve(incoming).await {
                    serving.0.lament(from.ip(), &why);
                }
            };
            local.env.spawn(TaskClass::Replication, serve).detach();
        }
    }

    /// Who a connection is from, by its certificate and its first frame.
    async fn welcome(
        &self,
        local: &Local,
        connection: &quinn::Connection,
    ) -> Result<(Peer, u32, FirstStream), Refusal> {
        let explained = |error: ConnectionError| Refusal(explain(&error));
        let (send, receive) = connection.accept_bi().await.map_err(explained)?;
        let mut control = FirstStream { send, receive, decoder: Decoder::default() };
        let first = read_frame(&mut control.receive, &mut control.decoder).await;
        let first = first.map_err(|why| Refusal(connection.close_reason().map_or(why, |end| explain(&end))))?;
        let Some(Body::Hello(hello)) = first else { return Err(Refusal("the first frame is no Hello".into())) };
        let is_client = self.tls.is_client(connection);
        if is_client {
            self.check_client(local)?
        } else {
            self.check_node(local, connection, &hello.name)?
        }
        let (mut peer, version) = handshake::check(&local.options, &local.affiliation.borrow(), &hello)?;
        match self.tls.client_of(connection).filter(|_| is_client) {
            // The audit log and the limits on failed logins go by this name, so a client must not choose it.
            Some(name) => peer.name = name.into(),
            None => local.check_known(&peer)?,
        }
        let answer = handshake::answer(&local.options, local.boot, &local.affiliation.borrow(), &peer, version);
        let written = control.send.write_chunk(frame::encode(Body::Hello(answer))).await;
        written.map_err(|error| Refusal(error.to_string()))?;
        Ok((peer, version, control))
    }

    fn check_node(&self, local: &Local, connection: &quinn::Connection, name: &String) -> Result<(), Refusal> {
        let certified = self.tls.nodes_of(connection);
        if !certified.contains(name) {
            return Err(Refusal(format!("it says to be node \"{name}\", but its certificate is for {certified:?}")));
        }
        match local.options.role {
            Role::Member => Ok(()),
            _ => Err(Refusal(format!("\"{}\" is no node of a cluster, and serves clients only", local.options.name))),
        }
    }

    /// Clients have a limit of their own, so that they leave room for nodes.
    fn check_client(&self, local: &Local) -> Result<(), Refusal> {
        if local.clients.borrow().is_none() {
            return Err(Refusal(format!("node \"{}\" does not serve clients yet", local.options.name)));
        }
        if Rc::strong_count(&self.clients) > limits::CLIENT_LINKS_MAX {
            return Err(Refusal(format!("this core has {} connections from clients", limits::CLIENT_LINKS_MAX)));
        }
        Ok(())
    }

    pub async fn close(&self, local: &Local) {
        self.endpoint.close(code(Code::Done), b"the node is being stopped");
        local.env.timeout(GOODBYE_TIME, self.endpoint.wait_idle()).await;
    }
}

/// One connection from a peer, counted.
struct Serving(Rc<Local>);

impl Serving {
    fn new(local: &Rc<Local>) -> Serving {
        let serving = Serving(local.clone());
        serving.count(|count| count + 1);
        serving
    }

    fn count(&self, change: impl FnOnce(usize) -> usize) {
        if let Carrier::Quic(quic) = &self.0.carrier {
            quic.incoming.set(change(quic.incoming.get()));
        }
    }

    /// The life of the connection.
    async fn serve(&self, incoming: quinn::Incoming) -> Result<(), Refusal> {
        let local = &self.0;
        let Carrier::Quic(quic) = &local.carrier else { return Ok(()) };
        local.knocked(incoming.remote_address());
        // Nobody waits for this side.
        let time = local.options.connect_timeout * PATIENCE;
        let slow = || Refusal(format!("it did not introduce itself within {time:?}"));
        let server = quic.configs(local)?.server.clone();
        let connecting = incoming.accept_with(server).map_err(|error| Refusal(explain(&error)))?;
        let connection = match local.env.timeout(time, connecting).await.ok_or_else(slow)? {
            Err(end) if has_given_up(&end) => return Ok(()),
            connection => connection.map_err(|error| Refusal(explain(&error)))?,
        };
        let welcomed = local.env.timeout(time, quic.welcome(local, &connection)).await.ok_or_else(slow);
        let (peer, version, control) = match welcomed.and_then(|welcomed| welcomed) {
            Ok(welcomed) => welcomed,
            Err(_) if connection.close_reason().is_some_and(|end| has_given_up(&end)) => return Ok(()),
            Err(refusal) => {
                connection.close(code(Code::Refused), refusal.0.as_bytes());
                return Err(refusal);
            }
        };
        let (metrics, conversation, _counted) = match quic.tls.is_client(&connection) {
            true => (local.metrics(CLIENTS), local.receive_client(peer), Some(quic.clients.clone())),
            false => (local.metrics(&peer.name), local.receive(peer, version, connection.remote_address()), None),
        };
        let streams = Streams::new(local, connection.clone(), conversation, metrics.clone());
        streams.start(Class::Control, control);
        let accepting = local.env.spawn(TaskClass::Replication, streams.clone().accept_others());
        metrics.links.add(1);
        let why = until_ended(&connection, streams.conversation.out()).await;
        streams.conversation.close(&why);
        local.received_has_ended(&streams.conversation, &why);
        metrics.links.add(-1);
        drop(accepting);
        Ok(())
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.count(|count| count - 1);
    }
}

/// Closes a connection that was not taken over.
struct Guard {
    connection: quinn::Connection,
    kept: bool,
}

impl Guard {
    fn keep(mut self) -> quinn::Connection {
        self.kept = true;
        self.connection.clone()
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.kept {
            self.connection.close(code(Code::Refused), b"not the peer that was meant");
        }
    }
}

/// Waits until the readers have taken all that came, or this side has ended it.
pub(super) async fn until_ended(connection: &quinn::Connection, out: &Outboxes) -> Error {
    let why = out.until_closed().await;
    connection.close(code(Code::Done), b"");
    why
}

/// Whether the peer has closed a connection in peace: nobody has refused anything. During the handshake QUIC tells no more than that
/// it was closed on purpose (RFC 9000, 10.2.3).
fn has_given_up(end: &ConnectionError) -> bool {
    match end {
        ConnectionError::ConnectionClosed(close) => close.error_code == quinn::TransportErrorCode::APPLICATION_ERROR,
        ConnectionError::ApplicationClosed(close) => close.error_code == code(Code::Done),
        _ => false,
    }
}

/// Why a connection ended, in words for the log.
fn explain(end: &ConnectionError) -> String {
    match end {
        ConnectionError::TimedOut => "it has been silent for too long".into(),
        ConnectionError::LocallyClosed => "it was closed here".into(),
        ConnectionError::Reset => "the peer does not know the connection: it has restarted".into(),
        ConnectionError::ApplicationClosed(close) if close.reason.is_empty() => "the peer closed it".into(),
        ConnectionError::ApplicationClosed(close) => {
            format!("the peer closed it: {}", String::from_utf8_lossy(&close.reason))
        }
        ConnectionError::TransportError(error) => explain_transport(&error.code, &error.reason),
        ConnectionError::ConnectionClosed(close) => {
            let why = explain_transport(&close.error_code, &String::from_utf8_lossy(&close.reason));
            format!("the peer refused us: {why}")
        }
        other => other.to_string(),
    }
}

/// A TLS alert has its number in the low byte of the code.
fn explain_transport(code: &quinn::TransportErrorCode, reason: &str) -> String {
    const ALERTS: u64 = 0x100;
    let number = u64::from(*code);
    let what = match number.checked_sub(ALERTS) {
        Some(42) => "bad certificate",
        Some(45) => "the certificate has expired",
        // Unknown authority; or one of the same name with another key.
        Some(48 | 51) => "the certificate is not of this cluster's authority",
        Some(116) => "a certificate is needed",
        Some(120) => "it does not speak distdb",
        _ => "",
    };
    match (what, reason) {
        // As when the peer gave up before the connection was there.
        ("", "") => code.to_string(),
        ("", only) | (only, "") => only.to_owned(),
        (what, reason) => format!("{what}: {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_explained_also_when_the_peer_says_nothing() {
        let closed = |error_code, reason: &'static str| {
            explain(&ConnectionError::ConnectionClosed(quinn::ConnectionClose {
                error_code,
                frame_type: None,
                reason: reason.into(),
            }))
        };
        let why = closed(quinn::TransportErrorCode::APPLICATION_ERROR, "");
        assert!(why.starts_with("the peer refused us: ") && why.contains("during the handshake"), "{why}");
        let expired = quinn::TransportErrorCode::crypto(45);
        assert_eq!(closed(expired, ""), "the peer refused us: the certificate has expired");
        assert_eq!(closed(expired, "no"), "the peer refused us: the certificate has expired: no");
    }
}
