//! What all parts of one core's transport share: who this is, who the peers are, and what is open.

use super::{
    Affiliation, ClientHandler, Handler, LinkStatus, Options, Peer, PeerAddress, Role,
    answerer::Answerer,
    caller::Caller,
    carrier::{Carrier, Conversation},
    clients::Clients,
    failure,
    handshake::{self, Refusal},
    link::{Link, REMIND, Target, landing},
    metrics::Metrics,
    options::BOTH_ASK,
    outbox::Outboxes,
    quic::Quic,
    simulated::Simulated,
};
use crate::{
    base::{
        ids::{NodeId, ShardId},
        limits,
        sqlstate::SqlState,
    },
    env::{Env, PeerSocket, Task, TaskClass},
    error::{Error, Result},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    rc::{Rc, Weak},
    time::Duration,
};

/// How long the last frames may take to leave.
const FLUSH_TIME: Duration = Duration::from_secs(2);
/// A connection is closed by the side that made it after so many calls of [`Local::close_unused`] without use.
const UNUSED_UNTIL_CLOSED: u32 = 6;
/// The other side stops asking on it well before that, so that no request meets the close and gets an unknown outcome.
const UNUSED_UNTIL_AVOIDED: u32 = 3;

pub(super) struct Local {
    pub env: Env,
    pub options: Options,
    /// This life of this node.
    pub boot: u64,
    pub affiliation: RefCell<Affiliation>,
    handler: RefCell<Rc<dyn Handler>>,
    /// `None` while clients are refused.
    pub clients: RefCell<Option<Rc<dyn ClientHandler>>>,
    pub carrier: Carrier,
    book: RefCell<BTreeMap<NodeId, Entry>>,
    /// The answering sides of open connections.
    answerers: RefCell<Vec<Weak<Answerer>>>,
    /// The asking sides of connections that the cores of peers with lower numbers have made.
    received: RefCell<BTreeMap<(NodeId, ShardId), Weak<Caller>>>,
    accepting: RefCell<Option<Task<()>>>,
    /// What the log was last told about whom, and when.
    refusals: RefCell<BTreeMap<(IpAddr, String), Duration>>,
    closing: Cell<bool>,
}

/// A peer in the address book.
struct Entry {
    address: PeerAddress,
    metrics: Rc<Metrics>,
    links: BTreeMap<ShardId, Rc<Link>>,
    /// Where its first core last connected from.
    source: Option<SocketAddr>,
    /// It counts as unreachable, and is never connected to.
    is_retired: bool,
}

impl Local {
    pub async fn open(env: Env, options: Options, handler: Rc<dyn Handler>) -> Result<Rc<Local>> {
        let carrier = open_carrier(&env, &options).await?;
        let local = Rc::new(Local {
            boot: env.random_u64(),
            affiliation: RefCell::default(),
            env,
            options,
            handler: RefCell::new(handler),
            clients: RefCell::default(),
            carrier,
            book: RefCell::default(),
            answerers: RefCell::default(),
            received: RefCell::default(),
            accepting: RefCell::default(),
            refusals: RefCell::default(),
            closing: Cell::new(false),
        });
        let work = Accepting(local.clone()).run();
        *local.accepting.borrow_mut() = Some(local.env.spawn(TaskClass::Replication, work));
        Ok(local)
    }

    pub fn set_peer(&self, node: NodeId, address: PeerAddress) {
        let mut book = self.book.borrow_mut();
        let metrics = Metrics::new(&self.options.metrics, &address.name);
        let before = book.remove(&node);
        if let Some(before) = before.as_ref().map(|entry| &entry.address.cores) {
            let stays = |core: &ShardId| before.get(usize::from(core.0)) == address.cores.get(usize::from(core.0));
            self.received.borrow_mut().retain(|(from, core), _| *from != node || stays(core));
        }
        let same_node = before.as_ref().is_some_and(|entry| entry.address.name == address.name);
        let same_size = before.as_ref().is_some_and(|entry| entry.address.cores.len() == address.cores.len());
        let mut links = BTreeMap::new();
        for (core, link) in before.map(|entry| entry.links).unwrap_or_default() {
            let there = address.cores.get(usize::from(core.0)) == Some(&link.target.address);
            if same_node && same_size && there {
                links.insert(core, link);
            } else {
                link.close(&failure::lost(&link.target.name, "it has another address now"));
            }
        }
        book.insert(node, Entry { address, metrics, links, source: None, is_retired: false });
    }

    pub fn retire_peer(&self, node: NodeId, name: &str) {
        self.set_peer(node, PeerAddress { name: name.to_owned(), cores: Vec::new() });
        self.book.borrow_mut().entry(node).and_modify(|entry| entry.is_retired = true);
    }

    pub fn source_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.book.borrow().get(&node)?.source
    }

    pub async fn probe(self: &Rc<Local>, node: NodeId, address: SocketAddr) -> Option<Peer> {
        let link = {
            let book = self.book.borrow();
            let entry = book.get(&node).filter(|entry| !entry.is_retired && !self.closing.get())?;
            let target = Target { node, name: entry.address.name.as_str().into(), core: ShardId(0), address };
            Rc::new(Link::new(self.clone(), target, entry.metrics.clone()))
        };
        link.probe().await
    }

    pub fn remove_peer(&self, node: NodeId) {
        let entry = self.book.borrow_mut().remove(&node);
        for link in entry.map(|entry| entry.links).unwrap_or_default().into_values() {
            link.close(&failure::lost(&link.target.name, "it is no peer any more"));
        }
    }

    /// The connection over which a core of a peer is reached: the one made by the node with the lower number, if there is one.
    /// So what both say leaves in the same datagrams. The other one stays, and shows whether the peer can be reached.
    pub fn caller(self: &Rc<Local>, node: NodeId, core: ShardId) -> Result<(Rc<Caller>, Rc<Metrics>)> {
        if self.closing.get() {
            return Err(failure::closing());
        }
        let mut book = self.book.borrow_mut();
        let entry = book.get_mut(&node).ok_or_else(|| failure::not_sent(node, "its address is not known"))?;
        if entry.is_retired {
            return Err(failure::not_sent(&entry.address.name, "it was replaced"));
        }
        let cores = &entry.address.cores;
        if usize::from(core.0) >= cores.len() {
            return Err(failure::not_sent(node, format!("it has no core {core}, but {}", cores.len())));
        }
        let at = self.landing(core, cores.len());
        let link = entry.links.entry(at).or_insert_with(|| {
            let (name, address) = (entry.address.name.as_str().into(), cores[usize::from(at.0)]);
            let target = Target { node, name, core: at, address };
            Rc::new(Link::new(self.clone(), target, entry.metrics.clone()))
        });
        let own = link.caller()?;
        let received = self.received.borrow().get(&(node, at)).and_then(Weak::upgrade);
        own.out.touch();
        let is_usable = |caller: &Rc<Caller>| !caller.out.is_closed() && caller.out.unused() < UNUSED_UNTIL_AVOIDED;
        let caller = received.filter(is_usable).unwrap_or(own);
        caller.out.touch();
        Ok((caller, entry.metrics.clone()))
    }

    /// Ends a period: closes the connections of this core that have long been unused, and tries those again that have broken.
    pub fn close_unused(&self) {
        let answerers: Vec<Rc<Answerer>> = self.answerers.borrow().iter().filter_map(Weak::upgrade).collect();
        answerers.iter().filter(|answerer| answerer.under_way() > 0).for_each(|answerer| answerer.out.touch());
        let age = |caller: &Caller| {
            if caller.under_way() > 0 {
                caller.out.touch();
            }
            caller.out.age()
        };
        for caller in self.received.borrow().values().filter_map(Weak::upgrade) {
            age(&caller);
        }
        let mut unused = Vec::new();
        for entry in self.book.borrow_mut().values_mut().filter(|_| !self.closing.get()) {
            entry.links.retain(|_, link| {
                if link.is_lost() {
                    // Nothing else may ever ask, and the peer would count as unreachable for good.
                    drop(link.caller());
                    return true;
                }
                let is_unused = link.live_caller().is_some_and(|caller| age(&caller) >= UNUSED_UNTIL_CLOSED);
                unused.extend(is_unused.then(|| link.clone()));
                !is_unused
            });
        }
        unused.iter().for_each(|link| link.close(&failure::lost(&link.target.name, "it was not used any more")));
    }

    /// Whether the last connection over which a core of a peer was reached broke or could not be made.
    pub fn has_lost(&self, node: NodeId, core: ShardId) -> bool {
        let book = self.book.borrow();
        let Some(entry) = book.get(&node) else { return false };
        let at = self.landing(core, entry.address.cores.len());
        entry.is_retired || entry.links.get(&at).is_some_and(|link| link.is_lost())
    }

    /// The core to connect to. A node serves a client on the core that the client has connected to.
    fn landing(&self, target: ShardId, cores: usize) -> ShardId {
        let (own, cores) = (self.options.core, u16::try_from(cores).unwrap_or(u16::MAX));
        match self.options.role {
            Role::Client => target,
            // The replicas of a tablet mostly lie on cores with the same number. So a block of cores connects to the same block of
            // the peer, and these reach each other directly; otherwise a few cores would pass on all of Raft's messages.
            _ if self.options.cores >= cores => landing(ShardId(own.0 / limits::LINKS_PER_PEER_MAX), target, cores),
            _ => landing(own, target, cores),
        }
    }

    pub fn peer_metrics(&self, node: NodeId) -> Option<Rc<Metrics>> {
        self.book.borrow().get(&node).map(|entry| entry.metrics.clone())
    }

    /// The metrics of a peer that connects.
    pub fn metrics(&self, name: &str) -> Rc<Metrics> {
        Metrics::new(&self.options.metrics, name)
    }

    /// Whether a peer is the one that the address book has under its number, if it has one, and runs a program that fits.
    pub fn check_known(&self, peer: &Peer) -> Result<(), Refusal> {
        handshake::check_build(&self.options, &self.affiliation.borrow(), peer)?;
        match self.book.borrow().get(&peer.node) {
            // A retired peer may connect, to learn that it was replaced.
            Some(entry) if entry.address.name != *peer.name && !entry.is_retired => {
                let message = format!("node {} is \"{}\", not \"{}\"", peer.node, entry.address.name, peer.name);
                Err(Refusal(message))
            }
            _ => Ok(()),
        }
    }

    /// Tells the log that a connection was refused, but not at every attempt: whoever is refused tries again.
    pub fn lament(&self, from: IpAddr, why: &str) {
        let now = self.env.now();
        let mut refusals = self.refusals.borrow_mut();
        refusals.retain(|_, last| now.saturating_sub(*last) < REMIND);
        let refusal = (from, why.to_owned());
        if !self.closing.get() && refusals.len() < limits::REFUSALS_MAX && !refusals.contains_key(&refusal) {
            tracing::warn!(%from, "refused a connection: {why}");
            refusals.insert(refusal, now);
        }
    }

    /// Somebody begins to connect from an address: who listens there, for a core sends from where it listens.
    pub fn knocked(&self, from: SocketAddr) {
        let book = self.book.borrow();
        let links = book.values().flat_map(|entry| entry.links.values());
        links.filter(|link| link.target.address == from).for_each(|link| link.knocked());
    }

    /// A peer has connected.
    pub fn receive(&self, peer: Peer, version: u32, from: SocketAddr) -> Conversation {
        if let Some(entry) = self.book.borrow_mut().get_mut(&peer.node) {
            entry.source = if peer.core == ShardId(0) { Some(from) } else { entry.source };
            entry.links.values().for_each(|link| link.peer_is_back());
        }
        let caller = Rc::new(Caller::new(self.env.clone(), peer.name.clone(), Rc::<Outboxes>::default()));
        self.env.spawn(TaskClass::Replication, caller.clone().watch()).detach();
        let is_of_us = handshake::check_cluster(&self.affiliation.borrow(), &peer).is_ok();
        if version >= BOTH_ASK && peer.node < self.options.node && is_of_us {
            let mut received = self.received.borrow_mut();
            received.retain(|_, caller| caller.strong_count() > 0);
            received.insert((peer.node, peer.core), Rc::downgrade(&caller));
        }
        let conversation = Conversation::new(caller.clone());
        conversation.answer_by(self.answerer(peer, &caller));
        conversation
    }

    /// A client has connected. The number that it claims means nothing, so the address book is left alone.
    pub fn receive_client(&self, client: Peer) -> Conversation {
        let caller = Rc::new(Caller::new(self.env.clone(), client.name.clone(), Rc::<Outboxes>::default()));
        let conversation = Conversation::new(caller.clone());
        conversation.answer_by(self.answerer_with(Rc::new(Clients(self.clients.borrow().clone())), client, &caller));
        conversation
    }

    /// A connection that a peer has made is over. If this node asked on it, its own way there will most likely be found dead
    /// soon: nobody is to wait for that.
    pub fn received_has_ended(&self, conversation: &Conversation, why: &Error) {
        let mut received = self.received.borrow_mut();
        let Some(from) = received.iter().find(|(_, caller)| conversation.is_of(caller)).map(|(from, _)| *from) else {
            return;
        };
        received.remove(&from);
        drop(received);
        if conversation.out().unused() >= UNUSED_UNTIL_AVOIDED {
            return;
        }
        let (node, core) = from;
        let link = self.book.borrow().get(&node).and_then(|entry| entry.links.get(&core).cloned());
        if let Some(caller) = link.and_then(|link| link.live_caller()) {
            caller.close(why);
        }
    }

    /// Answers what a peer asks on a connection, which ends when the caller does.
    pub fn answerer(&self, peer: Peer, caller: &Caller) -> Rc<Answerer> {
        self.answerer_with(self.handler.borrow().clone(), peer, caller)
    }

    fn answerer_with(&self, handler: Rc<dyn Handler>, peer: Peer, caller: &Caller) -> Rc<Answerer> {
        let answerer = Answerer::new(self.env.clone(), peer, handler, caller.out.clone());
        let answerer = Rc::new(answerer);
        self.env.spawn(TaskClass::Replication, answerer.clone().watch()).detach();
        let mut answerers = self.answerers.borrow_mut();
        answerers.retain(|answerer| answerer.strong_count() > 0);
        answerers.push(Rc::downgrade(&answerer));
        if self.closing.get() {
            answerer.refuse();
        }
        answerer
    }

    pub fn status(&self, node: NodeId) -> Vec<LinkStatus> {
        let book = self.book.borrow();
        let links = book.get(&node).map(|entry| entry.links.iter()).into_iter().flatten();
        let status = links.map(|(core, link)| {
            let (state, round_trip, under_way, peer) = link.status();
            LinkStatus { core: *core, state, round_trip, under_way, peer }
        });
        status.collect()
    }

    pub async fn close(&self) {
        self.closing.set(true);
        let answerers: Vec<Rc<Answerer>> = self.answerers.borrow().iter().filter_map(Weak::upgrade).collect();
        answerers.iter().for_each(|answerer| answerer.refuse());
        let all_answered = async {
            for answerer in &answerers {
                answerer.ended.until(|| (answerer.under_way() == 0).then_some(())).await;
            }
        };
        self.env.timeout(self.options.close_grace, all_answered).await;
        let links: Vec<Rc<Link>> =
            self.book.borrow().values().flat_map(|entry| entry.links.values().cloned()).collect();
        let callers = links.iter().filter_map(|link| link.live_caller()).map(|caller| caller.out.clone());
        let outboxes: Vec<_> = callers.chain(answerers.iter().map(|answerer| answerer.out.clone())).collect();
        outboxes.iter().for_each(|out| out.finish());
        let all_sent = async {
            for out in &outboxes {
                out.until_sent().await;
            }
        };
        self.env.timeout(FLUSH_TIME, all_sent).await;
        links.iter().for_each(|link| link.close(&failure::closing()));
        answerers.iter().for_each(|answerer| answerer.close(&failure::closing()));
        self.carrier.close(self).await;
        let accepting = self.accepting.borrow_mut().take();
        if let Some(accepting) = accepting {
            accepting.cancel().await;
        }
    }
}

/// The task that takes in what peers send. Links and handlers point back to the transport, and would keep it, its port and the
/// whole core alive. So they go with this task, whether [`Local::close`] cancels it or its executor ends.
struct Accepting(Rc<Local>);

impl Accepting {
    async fn run(self) {
        self.0.carrier.accept(&self.0).await;
    }
}

impl Drop for Accepting {
    fn drop(&mut self) {
        let Local { closing, handler, clients, book, .. } = &*self.0;
        closing.set(true);
        let links: Vec<_> = book.borrow_mut().values_mut().map(|entry| std::mem::take(&mut entry.links)).collect();
        drop((links, handler.replace(Rc::new(Clients(None))), clients.take()));
    }
}

async fn open_carrier(env: &Env, options: &Options) -> Result<Carrier> {
    let Some(credentials) = &options.credentials else {
        let doing = format!("cannot listen for peers at {}", options.address);
        return match env.bind_peers(options.address, None).await.map_err(|error| Error::io(doing, error))? {
            PeerSocket::Frames(port) => Ok(Carrier::Simulated(Rc::new(Simulated::new(port)))),
            PeerSocket::Quic(_) => Err(Error::internal("QUIC without certificates")),
        };
    };
    let tls = credentials.tls_for(options.role, &options.name, 0)?;
    if tls.cluster != options.cluster {
        let message = format!("the certificates are of cluster \"{}\", not of \"{}\"", tls.cluster, options.cluster);
        return Err(Error::new(SqlState::CONFIG_FILE_ERROR, message));
    }
    Quic::open(env, options, tls).await
}
