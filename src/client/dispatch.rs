//! Routing and retries: delivers a request to a server that takes it.
//!
//! A call with a key goes to its tablet's leader or replica, marked `direct`. A node that would have to forward it answers
//! `NotOwner`, which corrects the cached leader or map. After a few such corrections, or while no leader is known, the call goes
//! unmarked to any node, which forwards it and waits for an election.

use super::{
    DriverOptions,
    directory::Directory,
    map::{PartitionMap, decode_seat},
    unexpected,
};
use crate::{
    base::{ids::Seat, sqlstate::SqlState, text::shorten},
    env::{self, Env, TaskClass, signal::Signal},
    error::{Effect, Error, Result},
    transport::{
        Class, Role, Transport,
        kv::{self, Call, Empty, Outcome, Request, Response},
    },
};
use prost::Message;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

const DIRECT_ATTEMPTS_MAX: usize = 3;
/// Servers that may refuse a call before the last refusal is its result.
const REFUSALS_MAX: usize = 3;
/// For how long a call is tried again while no server can be reached, and how often.
const RECONNECT_MAX: Duration = Duration::from_secs(5);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Namespaces whose maps are cached.
const MAPS_MAX: usize = 1024;
/// The least time between two fetches in the background, and the longest that one takes.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);
const REFRESH_MAX: Duration = Duration::from_secs(5);

/// How the caller wants a request to be delivered.
#[derive(Clone, Debug, Default)]
pub(super) struct Delivery {
    /// The name of the only node that may get it.
    pub node: Option<String>,
    pub timeout: Duration,
}

/// Where a batch goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    AnyRouter,
    Core(Seat),
}

/// A map, and the version that it came with.
pub(super) type CachedMap = Arc<(PartitionMap, u64)>;

/// The connections and caches of one driver or router.
pub(super) struct Dispatcher {
    env: Env,
    transport: Transport,
    directory: Directory,
    maps: RefCell<BTreeMap<String, CachedMap>>,
    /// The namespaces whose maps are being fetched, and the signal of each end.
    fetching: RefCell<BTreeSet<String>>,
    fetched: Signal,
    /// When the next fetch in the background may begin.
    next_refresh: Cell<Duration>,
}

impl Dispatcher {
    /// Connects to nothing yet.
    pub async fn open(env: &Env, options: &DriverOptions) -> Result<Rc<Dispatcher>> {
        let address = SocketAddr::new(local_host(options)?, 0);
        let settings = options.transport(Role::Client, address, env::wall_seconds())?;
        let cluster = settings.cluster.clone();
        let transport = Transport::open_without_peers(env.clone(), settings).await?;
        let directory = Directory::new(transport.clone(), cluster, &options.contacts, env.random_u64());
        let (maps, fetching, fetched, next_refresh) = Default::default();
        Ok(Rc::new(Dispatcher { env: env.clone(), transport, directory, maps, fetching, fetched, next_refresh }))
    }

    pub async fn close(&self) {
        self.transport.close().await;
    }

    /// The response is never `NotOwner`, unless the caller has named the node and marked the request `direct`.
    pub async fn send(self: &Rc<Self>, mut request: Request, delivery: &Delivery) -> Result<Response> {
        let (directory, deadline) = (&self.directory, self.env.recently().saturating_add(delivery.timeout));
        request.direct &= delivery.node.is_some();
        let response = if directory.is_behind_routers() && delivery.node.is_none() {
            self.ask_any(&request, deadline, || directory.all(&[])).await?
        } else if let Some(response) = self.answer_with_map(&request, deadline).await? {
            response
        } else if !request.tx_id.is_empty() || delivery.node.is_some() {
            let seat = Box::pin(self.fixed_seat(&request, delivery, deadline)).await?;
            self.ask_any(&request, deadline, || vec![seat]).await?
        } else if let Some(key) = request.key() {
            self.ask_owner(&mut request, &key, deadline).await?
        } else {
            self.ask_any(&request, deadline, || directory.all(&[])).await?
        };
        if !directory.is_behind_routers() {
            self.keep_current(&request, response.map_version);
        }
        Ok(response)
    }

    /// Where a batch with this key goes. `None` if the cached map does not tell, or the namespace's mode has no such batches.
    pub fn batch_target(&self, namespace: &str, key: &kv::Key, is_write: bool) -> Option<Target> {
        if self.directory.is_behind_routers() {
            return Some(Target::AnyRouter);
        }
        let cached = self.batch_map(namespace).filter(|cached| is_write || cached.0.has_leaders())?;
        self.target_of(cached.0.tablet_of(key))
    }

    /// The same for a tablet with its replicas.
    pub fn target_of(&self, tablet: (u32, &[Seat])) -> Option<Target> {
        self.directory.choose(tablet, false, &[]).map(Target::Core)
    }

    pub fn is_behind_routers(&self) -> bool {
        self.directory.is_behind_routers()
    }

    /// Whether a target that was chosen earlier has lost its connection.
    pub fn is_lost(&self, target: Target) -> bool {
        matches!(target, Target::Core(seat) if self.directory.is_lost(seat))
    }

    /// The map by which [`Dispatcher::batch_target`] chooses a core.
    pub fn batch_map(&self, namespace: &str) -> Option<CachedMap> {
        self.maps
            .borrow()
            .get(namespace)
            .filter(|cached| !cached.0.has_readable_replicas() || !cached.0.has_leaders())
            .cloned()
    }

    /// Brings the map of a request's namespace into the cache.
    pub async fn load_map(&self, request: &Request, deadline: Duration) -> Result<()> {
        self.map(request, 0, &[], deadline).await.map(drop)
    }

    /// One attempt at a batch of `count` items. Returns their results, and the server's map version.
    pub async fn send_batch(
        self: &Rc<Self>,
        target: Target,
        request: &Request,
        count: usize,
        deadline: Duration,
    ) -> Result<(kv::BatchResults, u64)> {
        let seat = match target {
            Target::Core(seat) => seat,
            Target::AnyRouter => self.directory.all(&[]).first().copied().ok_or_else(no_server)?,
        };
        let Response { result, map_version, .. } = self.ask(seat, request, deadline).await?;
        if target != Target::AnyRouter {
            self.keep_current(request, map_version);
        }
        match result {
            Some(Outcome::Batch(batch)) if batch.results.len() == count => Ok((batch, map_version)),
            _ => {
                let effect = if request.is_write() { Effect::Unknown } else { Effect::NotDone };
                Err(unexpected("results that do not fit the batch").with_effect(effect))
            }
        }
    }

    /// Has a node answer, whatever is cached here.
    pub async fn ask_node(&self, request: &Request, delivery: &Delivery) -> Result<Response> {
        self.ask_any(request, self.env.recently().saturating_add(delivery.timeout), || self.directory.all(&[])).await
    }

    /// The answer to the calls that ask for a map.
    async fn answer_with_map(&self, request: &Request, deadline: Duration) -> Result<Option<Response>> {
        let version_min = match request.call {
            Some(Call::GetPartitionMap(_)) => 0,
            Some(Call::UpdatePartitionMap(_) | Call::UpdateHashRing(_)) => u64::MAX,
            _ => return Ok(None),
        };
        let (map, map_version) = &*self.map(request, version_min, &[], deadline).await?;
        let result = Some(Outcome::Map(map.message.clone()));
        Ok(Some(Response { session: String::new(), map_version: *map_version, result }))
    }

    /// The node that runs a request's transaction, or else the one that the caller has named.
    async fn fixed_seat(&self, request: &Request, delivery: &Delivery, deadline: Duration) -> Result<Seat> {
        if self.directory.is_behind_routers() {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a router chooses the node itself")
                .with_hint("Connect to the nodes to name one."));
        }
        let id = (!request.tx_id.is_empty()).then(|| kv::split_transaction_id(&request.tx_id)).transpose()?;
        let name = delivery.node.as_deref().unwrap_or_default();
        let find = || self.directory.find(|member| id.map_or(member.name == name, |(node, _)| member.id == node));
        // It may have joined a moment ago, so that some nodes do not know it yet.
        for seat in if find().is_none() { self.directory.all(&[]) } else { Vec::new() } {
            if find().is_none() && self.env.now() < deadline {
                drop(self.ask(seat, &on_behalf_of(request, Call::Ping(Empty {})), deadline).await);
            }
        }
        find().ok_or_else(|| {
            let message = match id {
                Some(_) => "there is no such open transaction".into(),
                None => format!("node \"{}\" does not exist", shorten(name)),
            };
            Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint("`distdb node list` shows the nodes.")
        })
    }

    async fn ask_owner(&self, request: &mut Request, key: &kv::Key, deadline: Duration) -> Result<Response> {
        let (mut cached, mut failed) = (self.map(request, 0, &[], deadline).await?, Vec::new());
        request.direct = true;
        for _ in 0..DIRECT_ATTEMPTS_MAX {
            let (map, version) = &*cached.clone();
            let (tablet, replicas) = map.tablet_of(key);
            let spread = request.read_from_any && !request.is_write() && map.has_readable_replicas();
            let Some(seat) = self.directory.choose((tablet, replicas), spread, &failed) else { break };
            match self.ask(seat, request, deadline).await {
                Ok(Response { result: Some(Outcome::NotOwner(not_owner)), map_version, .. }) => {
                    if map_version > *version {
                        cached = self.map(request, map_version, &[seat], deadline).await?;
                    }
                    match not_owner.leader {
                        Some(leader) => self.directory.note_leader(cached.0.tablet_of(key).0, decode_seat(&leader)),
                        None if map_version > *version => {}
                        None => failed.push(seat.node),
                    }
                }
                Ok(response) => {
                    if !failed.is_empty() && !spread && map.has_leaders() {
                        self.directory.note_leader(tablet, seat);
                    }
                    return Ok(response);
                }
                Err(error) if may_go_elsewhere(&error) && self.env.now() < deadline => {
                    failed.push(seat.node);
                    if self.directory.is_connected(seat) {
                        break;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        request.direct = false;
        let replicas = cached.0.tablet_of(key).1.iter().filter(|seat| !failed.contains(&seat.node));
        let replicas: Vec<Seat> = replicas.copied().collect();
        Box::pin(self.ask_any(request, deadline, || self.directory.all(&replicas))).await
    }

    /// Tries server after server until one takes a request or may have. While none is reached, it begins again.
    async fn ask_any(&self, request: &Request, deadline: Duration, seats: impl Fn() -> Vec<Seat>) -> Result<Response> {
        let last_round = deadline.min(self.env.recently() + RECONNECT_MAX);
        loop {
            let (mut refusals, mut failure) = (Vec::new(), None);
            for seat in seats() {
                if !refusals.is_empty() && (refusals.len() == REFUSALS_MAX || self.directory.is_lost(seat)) {
                    break;
                }
                match self.ask(seat, request, deadline).await {
                    Err(error) if !may_go_elsewhere(&error) || self.env.now() >= deadline => return Err(error),
                    Err(error) if self.directory.is_connected(seat) => refusals.push(error),
                    Err(error) => failure = Some(error),
                    Ok(response) => return Ok(response),
                }
            }
            if let Some(refusal) = refusals.pop() {
                return Err(refusal);
            }
            if self.env.now() + RECONNECT_PAUSE >= last_round {
                let error = failure.unwrap_or_else(no_server);
                return Err(error
                    .with_hint("Check that it runs at this UDP port, and that both certificates are of one cluster."));
            }
            self.env.sleep(RECONNECT_PAUSE).await;
        }
    }

    /// One attempt. Only the error of a write can have an unknown effect.
    async fn ask(&self, seat: Seat, request: &Request, deadline: Duration) -> Result<Response> {
        let (body, time) = (request.encode_to_vec().into(), deadline.saturating_sub(self.env.recently()));
        let answer = self.transport.call(seat.node, seat.core, Class::Operations, body, time).await;
        let undecodable = |_| unexpected("a response that cannot be decoded").with_effect(Effect::Unknown);
        let response = match answer.and_then(|answer| Response::decode(answer).map_err(undecodable)) {
            Ok(response) => response,
            Err(error) if !request.is_write() => return Err(error.with_effect(Effect::NotDone)),
            Err(error) if error.effect() == Effect::Unknown && error.state() == SqlState::CONNECTION_FAILURE => {
                return Err(completion_unknown(error.message()));
            }
            Err(error) => return Err(error),
        };
        if let Some(Outcome::Members(members) | Outcome::Map(kv::PartitionMap { members: Some(members), .. })) =
            &response.result
        {
            self.directory.install(members, response.map_version)?;
        }
        Ok(response)
    }

    /// The cached map of a request's namespace if it has at least this version. Otherwise one call at a time fetches it, from
    /// `first` if they answer.
    async fn map(&self, request: &Request, version_min: u64, first: &[Seat], deadline: Duration) -> Result<CachedMap> {
        let namespace = request.namespace.as_str();
        loop {
            if let Some(cached) = self.maps.borrow().get(namespace).filter(|cached| cached.1 >= version_min) {
                return Ok(cached.clone());
            }
            if !self.fetching.borrow().contains(namespace) {
                return Box::pin(self.fetch_map(request, version_min == u64::MAX, first, deadline)).await;
            }
            let time = deadline.saturating_sub(self.env.now());
            if Box::pin(self.env.timeout(time, self.fetched.wait())).await.is_none() {
                return Err(Error::new(SqlState::CONNECTION_FAILURE, "no node has sent the partition map in time"));
            }
        }
    }

    /// The future must be run to its end.
    async fn fetch_map(
        &self,
        cause: &Request,
        is_forced: bool,
        first: &[Seat],
        deadline: Duration,
    ) -> Result<CachedMap> {
        let call = if is_forced { Call::UpdatePartitionMap(Empty {}) } else { Call::GetPartitionMap(Empty {}) };
        let (request, namespace) = (on_behalf_of(cause, call), cause.namespace.as_str());
        self.fetching.borrow_mut().insert(namespace.into());
        let fetched = self.ask_any(&request, deadline, || self.directory.all(first)).await;
        self.fetching.borrow_mut().remove(namespace);
        self.fetched.set();
        let mut maps = self.maps.borrow_mut();
        let cached = match fetched {
            Ok(Response { result: Some(Outcome::Map(map)), map_version, .. }) => {
                Arc::new((PartitionMap::new(map)?, map_version))
            }
            Ok(_) => return Err(unexpected("no partition map")),
            Err(error) => {
                maps.retain(|name, _| name != namespace || error.state() != SqlState::UNDEFINED_TABLE);
                return Err(error);
            }
        };
        if maps.len() >= MAPS_MAX && !maps.contains_key(namespace) {
            maps.pop_first();
        }
        maps.insert(namespace.into(), cached.clone());
        Ok(cached)
    }

    /// Fetches a namespace's map, or just the members, in the background once a node has shown a newer version.
    fn keep_current(self: &Rc<Self>, cause: &Request, seen: u64) {
        let cached = self.maps.borrow().get(&cause.namespace).map(|cached| cached.1);
        if seen <= cached.unwrap_or(self.directory.version()) || self.env.recently() < self.next_refresh.get() {
            return;
        }
        let (this, ping, deadline) =
            (self.clone(), on_behalf_of(cause, Call::Ping(Empty {})), self.env.recently() + REFRESH_MAX);
        self.next_refresh.set(deadline);
        let refresh = async move {
            // After a failure the next response starts another attempt.
            match cached {
                Some(_) => drop(this.map(&ping, seen, &[], deadline).await),
                None => drop(this.ask_any(&ping, deadline, || this.directory.all(&[])).await),
            }
            this.next_refresh.set(this.env.now() + REFRESH_PAUSE);
        };
        self.env.spawn(TaskClass::Query, refresh).detach();
    }
}

pub(super) fn completion_unknown(why: &str) -> Error {
    Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, why)
        .with_hint("The write may have been done. Read the key to find out.")
        .with_effect(Effect::Unknown)
}

fn no_server() -> Error {
    Error::internal("the driver knows no server")
}

pub(super) fn ping() -> Request {
    Request { call: Some(Call::Ping(Empty {})), ..Request::default() }
}

/// A call that a request has made necessary. It has that one's login, because a router has none of its own.
fn on_behalf_of(cause: &Request, call: Call) -> Request {
    Request { namespace: cause.namespace.clone(), login: cause.login.clone(), call: Some(call), ..Request::default() }
}

/// Whether a request had no effect, and another server may be able to do it.
fn may_go_elsewhere(error: &Error) -> bool {
    error.effect() == Effect::NotDone && (error.has_lost_leader() || error.state() == SqlState::ADMIN_SHUTDOWN)
}

/// The address to send from. One socket reaches only one family of addresses.
fn local_host(options: &DriverOptions) -> Result<IpAddr> {
    let hosts = || options.contacts.iter().map(|contact| contact.address.ip());
    let Some(first) = hosts().next().filter(|first| hosts().all(|host| host.is_ipv4() == first.is_ipv4())) else {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "the driver's list of addresses is not valid")
            .with_hint("Give at least one node or router, and either IPv4 or IPv6 addresses."));
    };
    Ok(match first {
        _ if hosts().all(|host| host.is_loopback()) => first,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    })
}
