//! Frames over the simulator's network: what QUIC does for connections, in little, where packets may be lost, repeated,
//! held up and overtaken.
//!
//! A connection is a number that the connecting side draws; it is there when the hellos were exchanged. Each class has a
//! stream of its own (`stream.rs`): what is put into it comes out at the other side once and in order, or the connection ends.
//! A loss costs time: a piece is sent again when a later one was received before it, or after a while, which doubles as long
//! as nothing is heard. Either side tries a connection that is silent; each takes it for lost after long silence, when the
//! other side does not know it (any more), or when the network breaks it. What was under way then may have arrived or not.

mod packet;
mod stream;

use super::{
    Class, Local,
    caller::Caller,
    carrier::Conversation,
    event::Event,
    failure,
    frame::{Hello, Violation},
    handshake::{self, Refusal},
    link::Link,
    metrics::Metrics,
    outbox::Writer,
};
use crate::{
    base::limits,
    env::{Env, FramePort, TaskClass},
    error::Error,
};
use bytes::Bytes;
use packet::{Kind, Packet};
use prost::Message as _;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};
use stream::{Incoming, Outgoing};

/// Times that a connection is asked for within the usual time for connecting.
const ATTEMPTS: u32 = 4;
/// The most that travels, and is lost, together: as many datagrams as a kernel takes at once.
const PIECE_BYTES: usize = 16 << 10;
/// What was sent so much before something that has arrived, and has not, is lost: less may be overtaking.
const OVERTAKING_MAX: Duration = Duration::from_millis(1);
/// After so long without an answer a piece is sent again. It doubles each time: half a minute is longer than any silence.
const AGAIN_AFTER: Duration = Duration::from_millis(30);
const DOUBLINGS_MAX: u32 = 10;
/// How long the last pieces may take to be received.
const FLUSH_TIME: Duration = Duration::from_secs(1);

/// One side of a connection.
struct Session {
    key: (SocketAddr, u64),
    conversation: Conversation,
    metrics: Rc<Metrics>,
    /// The answer to the first packet, on the side that asked.
    answer: RefCell<Option<Result<Hello, String>>>,
    answered: Event,
    /// What grants it, on the other side: sent again when it is asked for again.
    grant: Bytes,
    heard: Cell<Duration>,
    round_trip: Cell<Duration>,
    outgoing: [RefCell<Outgoing>; Class::ALL.len()],
    incoming: [RefCell<Incoming>; Class::ALL.len()],
    /// Times in a row that something was sent again without an answer.
    doublings: Cell<u32>,
    is_over: Cell<bool>,
    /// Something was sent or received, or it is over.
    changed: Event,
}

/// The port of one core and its connections.
pub(super) struct Simulated {
    port: FramePort,
    sessions: RefCell<BTreeMap<(SocketAddr, u64), Rc<Session>>>,
}

/// A connection that was made.
pub(super) struct Dialed {
    simulated: Rc<Simulated>,
    session: Rc<Session>,
    local: Rc<Local>,
}

/// A connection that a peer has made. Its handler points back to the port, so the port forgets it when its task is gone.
struct Accepted {
    simulated: Rc<Simulated>,
    session: Rc<Session>,
}

impl Simulated {
    pub fn new(port: FramePort) -> Simulated {
        Simulated { port, sessions: RefCell::default() }
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.port.local_addr()
    }

    fn send(&self, (to, session): (SocketAddr, u64), kind: Kind, payload: Bytes) {
        let packet = Packet { kind, class: Class::Control, session, number: 0, payload };
        self.port.send_to(&packet.encode(), to);
    }

    fn insert(
        &self,
        local: &Local,
        key: (SocketAddr, u64),
        conversation: Conversation,
        metrics: Rc<Metrics>,
        grant: Bytes,
    ) -> Rc<Session> {
        let session = Rc::new(Session {
            key,
            conversation,
            metrics,
            answer: RefCell::default(),
            answered: Event::default(),
            grant,
            heard: Cell::new(local.env.now()),
            round_trip: Cell::default(),
            outgoing: Default::default(),
            incoming: Default::default(),
            doublings: Cell::new(0),
            is_over: Cell::new(false),
            changed: Event::default(),
        });
        self.sessions.borrow_mut().insert(key, session.clone());
        session
    }

    pub async fn connect(self: &Rc<Simulated>, link: &Rc<Link>, caller: &Rc<Caller>) -> Result<Dialed, Refusal> {
        let (local, target) = (&link.local, &link.target);
        let key = (target.address, local.env.random_u64());
        let conversation = Conversation::new(caller.clone());
        let session = self.insert(local, key, conversation, link.metrics.clone(), Bytes::new());
        let dialed = Dialed { simulated: self.clone(), session: session.clone(), local: local.clone() };
        let to = (target.node, target.core);
        let hello = handshake::hello(&local.options, local.boot, &local.affiliation.borrow(), to);
        let hello = Bytes::from(hello.encode_to_vec());
        let asking = async {
            loop {
                self.send(key, Kind::Open, hello.clone());
                local.env.sleep(local.options.connect_timeout / ATTEMPTS).await;
            }
        };
        let answered = session.answered.until(|| session.answer.borrow().clone());
        let time = link.connect_timeout();
        let answer = local.env.timeout(time, futures_lite::future::or(answered, asking)).await;
        let answer = answer.ok_or_else(|| Refusal(format!("nobody answers within {time:?}")))?.map_err(Refusal)?;
        let (peer, _version) = handshake::check_answer(&local.options, &local.affiliation.borrow(), to, &answer)?;
        link.meet(peer.clone())?;
        session.conversation.answer_by(local.answerer(peer, caller));
        self.start_streams(&local.env, &session);
        // What has overtaken the answer.
        Class::ALL.into_iter().for_each(|class| self.take_frames(&session, class));
        let measured = session.clone();
        link.connected(move || measured.round_trip.get());
        Ok(dialed)
    }

    fn start_streams(self: &Rc<Simulated>, env: &Env, session: &Rc<Session>) {
        for class in Class::ALL {
            let writer = session.conversation.out().writer();
            let work = self.clone().write(env.clone(), session.clone(), class, writer);
            env.spawn(TaskClass::Replication, work).detach();
        }
        let work = self.clone().repeat(env.clone(), session.clone());
        env.spawn(TaskClass::Replication, work).detach();
    }

    async fn write(self: Rc<Simulated>, env: Env, session: Rc<Session>, class: Class, _writer: Writer) {
        let (out, outgoing) = (session.conversation.out(), &session.outgoing[class.index()]);
        while let Some(mut batch) = out.take(&env, class).await {
            session.metrics.sent_bytes.add(batch.len() as u64);
            while !batch.is_empty() {
                let piece = batch.split_to(batch.len().min(PIECE_BYTES));
                let number = outgoing.borrow_mut().send(env.now(), piece.clone());
                self.send_piece(&session, class, number, piece);
                session.changed.notify();
                session.until_under_way(class, limits::STREAM_WINDOW_BYTES as usize).await;
            }
        }
        if !out.is_closed() {
            env.timeout(FLUSH_TIME, session.until_under_way(class, 1)).await;
        }
    }

    fn send_piece(&self, session: &Session, class: Class, number: u64, payload: Bytes) {
        let (to, id) = session.key;
        let packet = Packet { kind: Kind::Data, class, session: id, number, payload };
        if !session.is_over.get() && !self.port.send_to(&packet.encode(), to) {
            self.break_off(session, "the network broke it");
        }
    }

    /// Sends again what was not received in time.
    async fn repeat(self: Rc<Simulated>, env: Env, session: Rc<Session>) {
        let is_busy = || session.outgoing.iter().any(|outgoing| outgoing.borrow().bytes() > 0);
        loop {
            session.changed.until(|| (session.is_over.get() || is_busy()).then_some(())).await;
            if session.is_over.get() {
                return;
            }
            let wait = AGAIN_AFTER * (1 << session.doublings.get());
            env.sleep(wait).await;
            if self.send_lost(&session, env.now().saturating_sub(wait), env.now()) {
                session.doublings.set(DOUBLINGS_MAX.min(session.doublings.get() + 1));
            }
        }
    }

    /// Sends again what was last sent before a time; false if there is nothing.
    fn send_lost(&self, session: &Session, before: Duration, now: Duration) -> bool {
        let mut any = false;
        for class in Class::ALL {
            let lost = session.outgoing[class.index()].borrow_mut().lost(before, now);
            any |= !lost.is_empty();
            lost.into_iter().for_each(|(number, piece)| self.send_piece(session, class, number, piece));
        }
        any
    }

    /// Takes in packets, for ever.
    pub async fn accept(self: &Rc<Simulated>, local: &Rc<Local>) {
        loop {
            let (from, bytes) = self.port.recv_from().await;
            if let Some(packet) = Packet::decode(bytes) {
                self.receive(local, from, packet);
            }
        }
    }

    fn receive(self: &Rc<Simulated>, local: &Rc<Local>, from: SocketAddr, packet: Packet) {
        let key = (from, packet.session);
        let session = self.sessions.borrow().get(&key).cloned();
        let Some(session) = session else {
            return match packet.kind {
                Kind::Open => self.open(local, key, &packet.payload),
                Kind::Data | Kind::Ping | Kind::Accept => self.send(key, Kind::Reset, Bytes::new()),
                Kind::Refuse | Kind::Received | Kind::Pong | Kind::Reset => {}
            };
        };
        let now = local.env.now();
        session.heard.set(now);
        match packet.kind {
            Kind::Open => self.send(key, Kind::Accept, session.grant.clone()),
            Kind::Accept => session.note_answer(Hello::decode(packet.payload).map_err(|error| error.to_string())),
            Kind::Refuse => session.note_answer(Err(String::from_utf8_lossy(&packet.payload).into_owned())),
            Kind::Data => self.receive_piece(&session, packet),
            Kind::Received => self.note_received(&session, packet.class, packet.number, now),
            Kind::Ping => self.send(key, Kind::Pong, Bytes::new()),
            Kind::Pong => {}
            Kind::Reset => self.end(&session, &failure::lost(session.conversation.peer(), "the peer does not know it")),
        }
    }

    /// Somebody asks for a connection.
    fn open(self: &Rc<Simulated>, local: &Rc<Local>, key: (SocketAddr, u64), hello: &[u8]) {
        local.knocked(key.0);
        let hello = Hello::decode(hello).map_err(|error| Refusal(error.to_string()));
        let own = local.affiliation.borrow().clone();
        let checked = hello.and_then(|hello| handshake::check(&local.options, &own, &hello));
        let checked = checked.and_then(|(peer, version)| local.check_known(&peer).map(|()| (peer, version)));
        let (peer, version) = match checked {
            Ok(checked) => checked,
            Err(Refusal(why)) => {
                local.lament(key.0.ip(), &why);
                return self.send(key, Kind::Refuse, Bytes::from(why));
            }
        };
        let grant = handshake::answer(&local.options, local.boot, &own, &peer, version);
        let grant = Bytes::from(grant.encode_to_vec());
        let metrics = local.metrics(&peer.name);
        let session = self.insert(local, key, local.receive(peer, version, key.0), metrics, grant.clone());
        self.start_streams(&local.env, &session);
        self.send(key, Kind::Accept, grant);
        let accepted = Accepted { simulated: self.clone(), session };
        local.env.spawn(TaskClass::Replication, accepted.watch(local.clone())).detach();
    }

    fn receive_piece(&self, session: &Session, packet: Packet) {
        let (to, id) = session.key;
        let received = Packet { kind: Kind::Received, payload: Bytes::new(), session: id, ..packet };
        self.port.send_to(&received.encode(), to);
        session.metrics.received_bytes.add(packet.payload.len() as u64);
        let incoming = &session.incoming[packet.class.index()];
        incoming.borrow_mut().receive(packet.number, packet.payload);
        if session.conversation.is_met() {
            self.take_frames(session, packet.class);
        }
    }

    /// Gives on what has come.
    fn take_frames(&self, session: &Session, class: Class) {
        let next = || session.incoming[class.index()].borrow_mut().frame();
        let taken = loop {
            match next() {
                Ok(Some(body)) => match session.conversation.receive(class, body, &session.metrics) {
                    Ok(()) => {}
                    Err(violation) => break Err(violation),
                },
                Ok(None) => break Ok(()),
                Err(violation) => break Err(violation),
            }
        };
        if let Err(Violation(why)) = taken {
            session.metrics.violations.increment();
            tracing::warn!(node = %session.conversation.peer(), "closed a connection: the peer sent {why}");
            self.break_off(session, &why);
        }
    }

    /// The other side has a piece: what was sent long before it is lost.
    fn note_received(&self, session: &Session, class: Class, number: u64, now: Duration) {
        session.doublings.set(0);
        let sent = session.outgoing[class.index()].borrow_mut().received(number);
        session.changed.notify();
        if let Some(sent) = sent {
            session.round_trip.set(now.saturating_sub(sent));
            self.send_lost(session, sent.saturating_sub(OVERTAKING_MAX), now);
        }
    }

    /// Waits until nothing was heard for too long, or this side has ended it. Tries it when it is silent.
    async fn until_ended(&self, local: &Local, session: &Session) -> Error {
        let (options, out) = (&local.options, session.conversation.out());
        loop {
            let silence = local.env.now().saturating_sub(session.heard.get());
            if silence >= options.idle_timeout {
                return failure::lost(session.conversation.peer(), "it has been silent for too long");
            }
            let rest = match options.keep_alive.saturating_sub(silence) {
                Duration::ZERO => {
                    self.send(session.key, Kind::Ping, Bytes::new());
                    options.keep_alive.min(options.idle_timeout - silence)
                }
                rest => rest,
            };
            if let Some(why) = local.env.timeout(rest, out.until_closed()).await {
                return why;
            }
        }
    }

    fn end(&self, session: &Session, why: &Error) {
        self.forget(session);
        session.note_answer(Err(why.message().to_owned()));
        session.conversation.close(why);
    }

    /// Ends a connection and tells the other side, which need not wait for silence then.
    fn break_off(&self, session: &Session, why: &str) {
        self.send(session.key, Kind::Reset, Bytes::new());
        self.end(session, &failure::lost(session.conversation.peer(), why));
    }

    /// False if it was forgotten before.
    fn forget(&self, session: &Session) -> bool {
        session.is_over.set(true);
        session.changed.notify();
        self.sessions.borrow_mut().remove(&session.key).is_some()
    }

    /// Tells the peers.
    pub fn close(&self) {
        let sessions: Vec<_> = self.sessions.borrow().values().cloned().collect();
        for session in sessions {
            self.send(session.key, Kind::Reset, Bytes::new());
            self.end(&session, &failure::closing());
        }
    }
}

impl Session {
    fn note_answer(&self, answer: Result<Hello, String>) {
        self.answer.borrow_mut().get_or_insert(answer);
        self.answered.notify();
    }

    /// Waits until the other side may lack less than so many bytes, or it is over.
    async fn until_under_way(&self, class: Class, bytes: usize) {
        let outgoing = &self.outgoing[class.index()];
        self.changed.until(|| (self.is_over.get() || outgoing.borrow().bytes() < bytes).then_some(())).await;
    }
}

impl Accepted {
    async fn watch(self, local: Rc<Local>) {
        let why = self.simulated.until_ended(&local, &self.session).await;
        self.simulated.end(&self.session, &why);
        local.received_has_ended(&self.session.conversation, &why);
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.simulated.sessions.borrow_mut().remove(&self.session.key);
    }
}

impl Dialed {
    pub async fn until_ended(&self, caller: &Caller) -> Error {
        let ended = self.simulated.until_ended(&self.local, &self.session).await;
        caller.out.closed().unwrap_or(ended)
    }
}

impl Drop for Dialed {
    /// Whatever ended it, the other side need not wait for silence.
    fn drop(&mut self) {
        if self.simulated.forget(&self.session) {
            self.simulated.send(self.session.key, Kind::Reset, Bytes::new());
            // Whoever asked here gets no answer any more.
            let conversation = &self.session.conversation;
            conversation.close(&failure::lost(conversation.peer(), "it is over"));
        }
    }
}
