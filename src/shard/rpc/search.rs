//! The search for a tablet's leader.
//!
//! No node knows the leader for certain, so the last one found is tried first. A replica that does not lead replies with what it
//! knows ([`NotOwner`](crate::error::NotOwner)), and the leader that it names is next. Then come the other replicas, and nodes that
//! may reach those that this one cannot (`route.rs`), until one accepts the request or the time is up.

use super::{
    Distant,
    route::{Route, Routes},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, ShardId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    cluster::rebuild::lost_error,
    env::Env,
    error::{Effect, Error, Result},
    rpc::{
        FragmentRequest, Network, Origin, Request, Response, Router,
        codec::{self, CatalogForm},
    },
    sql::execute::memory::Budget,
    transport::Class,
    txn::Broken,
};
use bytes::Bytes;
use std::{cell::RefCell, time::Duration};

/// How long a call may be in flight before its outcome counts as unknown, besides its wait for locks.
const CALL_MAX: Duration = Duration::from_secs(30);
/// How long to look for a leader.
const SEARCH_MAX: Duration = Duration::from_secs(10);
/// How soon other nodes are asked to forward again. Usually an election is pending, and they find no leader either.
const FORWARD_AGAIN: Duration = Duration::from_millis(500);
/// The pause after a round in which no replica accepted the request.
const SEARCH_PAUSE: Duration = Duration::from_millis(20);

/// Asked between the rounds of a search, when no attempt is in flight and none has had an effect. Its error ends the search.
pub type Interrupt<'a> = Option<&'a dyn Fn() -> Result<()>>;

/// Where a fragment runs.
pub enum Location {
    /// On a core of this node, where it has yet to be started.
    Core(ShardId),
    /// On another node, where it has started.
    Node(Distant),
}

/// Tries route after route until an attempt succeeds or may have had an effect. A forwarded request tries each route once.
async fn search<T, F: Future<Output = Result<T>>>(
    env: &Env,
    network: &Network,
    (tablet, origin): (TabletId, Origin),
    (changes, search_time): (bool, Duration),
    interrupt: Interrupt<'_>,
    attempt: impl Fn(Route) -> F,
) -> Result<T> {
    let began = env.recently();
    let (until, mut forward_at) = (began + search_time, began);
    loop {
        let (mut last, now) = (None, env.recently());
        let may_forward = now >= forward_at;
        if may_forward {
            forward_at = now + FORWARD_AGAIN;
        }
        let mut routes = Routes::usual(network.usual_route(tablet));
        while let Some(route) = routes.next(|| network.routes(tablet, origin, may_forward)) {
            match attempt(route).await {
                Err(error) if is_elsewhere(&error, changes) => {
                    network.leaders.forget(tablet, route);
                    if let Some(entry) = error.not_owner() {
                        routes.complete(|| network.routes(tablet, origin, may_forward));
                        routes.follow(entry, |seat| network.may_ask(tablet, seat));
                    }
                    last = Some(error);
                }
                outcome => {
                    network.note_route(tablet, route);
                    return outcome;
                }
            }
        }
        if network.topology().is_lost(tablet) {
            return Err(lost_error(&network.topology(), tablet));
        }
        if origin == Origin::OtherNode || env.now() >= until {
            return Err(no_leader(network, tablet, last));
        }
        env.sleep(SEARCH_PAUSE).await;
        interrupt.map_or(Ok(()), |check| check())?;
    }
}

/// Calls the leader of a tablet.
pub(super) async fn call(
    router: &Router,
    network: &Network,
    tablet: TabletId,
    origin: Origin,
    request: Request,
    interrupt: Interrupt<'_>,
) -> Result<Response> {
    // The snapshots of a multi-leader replica mean nothing to another one.
    if ![Timestamp::MIN, Timestamp::MAX].contains(&request.timestamp()) && network.is_multi(tablet) {
        return Err(super::multi::no_replica(tablet));
    }
    let catalog = router.catalog();
    let body = codec::encode_request(tablet, &request, Some(&catalog), CatalogForm::VersionOrDelta)?;
    let lock_wait = network.lock_waits.grant(request.lock_timeout(), body.len());
    let (changes, time) = (!request.is_idempotent(), CALL_MAX.saturating_add(lock_wait.time));
    let search_time = if request.awaits_election() { SEARCH_MAX } else { Duration::ZERO };
    let first = RefCell::new(Some(request));
    let attempt = |route: Route| {
        let (catalog, mut body, request) = (catalog.clone(), body.clone(), first.borrow_mut().take());
        async move {
            if let Some(core) = route.core_on(network.own()) {
                let request = match request {
                    Some(request) => request,
                    None => codec::decode(&body, Some(&catalog))?,
                };
                // Boxed, or every call to another node would pay for its size.
                return boxed(router.send_to_core(core, tablet, request)).await;
            }
            let mut is_first = true;
            loop {
                let (node, core, addressed) = route.address(body.clone());
                let answer = network.transport.call(node, core, Class::Operations, addressed, time).await;
                match answer.and_then(|answer| codec::decode::<Result<Response>>(&answer, None)?) {
                    Err(error) if is_first && needs_whole_catalog(router, &error) => is_first = false,
                    outcome => return outcome,
                }
                let request: Request = codec::decode(&body, Some(&catalog))?;
                body = codec::encode_request(tablet, &request, Some(&catalog), CatalogForm::Whole)?;
            }
        }
    };
    search(router.env(), network, (tablet, origin), (changes, search_time), interrupt, attempt).await
}

/// Starts a fragment at a leader on another node, or finds that this node leads the tablet.
pub(super) async fn fragment(
    router: &Router,
    network: &Network,
    (tablet, origin): (TabletId, Origin),
    request: &FragmentRequest,
    budget: &Budget,
) -> Result<Location> {
    let env = router.env();
    let deadline = env.now().saturating_add(request.time_left.unwrap_or(Duration::MAX));
    let attempt = |route: Route| {
        let time = deadline.saturating_sub(env.now());
        async move {
            if let Some(core) = route.core_on(network.own()) {
                return router.check_leader(core, tablet).await.map(|()| Location::Core(core));
            }
            start_fragment(router, (tablet, request), |body| route.address(body), time, budget).await
        }
    };
    search(env, network, (tablet, origin), (request.modify.is_some(), SEARCH_MAX), None, attempt).await
}

/// Starts a fragment on another node. `address` gives the receiver of the encoded request, and the bytes for it.
pub(super) async fn start_fragment(
    router: &Router,
    (tablet, request): (TabletId, &FragmentRequest),
    address: impl Fn(Bytes) -> (NodeId, ShardId, Bytes),
    time: Duration,
    budget: &Budget,
) -> Result<Location> {
    let (network, mut form) = (router.require_network()?, CatalogForm::VersionOrDelta);
    // The leader itself decides whether such a read may go on with another version of its table.
    let checks_schema = request.modify.is_none() && request.view.schema.is_some() && !network.is_multi(tablet);
    loop {
        let (node, core, body) = address(codec::encode_request(tablet, request, Some(&router.catalog()), form)?);
        let answer = network.transport.stream(node, core, Class::Fragments, body, time).await?;
        match Distant::open(router.env(), budget, answer).await {
            outcome if form == CatalogForm::WholeWithTables => return outcome.map(Location::Node),
            Err(error) if checks_schema && codec::lacks_table_version(&error) => form = CatalogForm::WholeWithTables,
            Err(error) if form != CatalogForm::Whole && needs_whole_catalog(router, &error) => {
                form = CatalogForm::Whole
            }
            outcome => return outcome.map(Location::Node),
        }
    }
}

fn needs_whole_catalog(router: &Router, error: &Error) -> bool {
    codec::lacks_catalog(error) && !router.tablets().own().is_broken(Broken::KeepsCatalogBack)
}

/// A request as it travels between nodes, for a caller that does not send it again with the whole catalog.
pub(super) fn encode(router: &Router, tablet: TabletId, request: &impl codec::Message) -> Result<Bytes> {
    codec::encode_request(tablet, request, Some(&router.catalog()), CatalogForm::Version)
}

/// The end of a search (57P03). Nothing was done, or nothing that makes a difference: it may be tried again.
fn no_leader(network: &Network, tablet: TabletId, last: Option<Error>) -> Error {
    let hint = match network.topology().leadership(tablet) {
        Some(_) => "Start its leader or more of its followers, or name one with POST /cluster/actions/failover.",
        None => "A majority of its replicas must be up, and within reach. Try again then.",
    };
    let partition = match tablet {
        CLUSTER_SYSTEM_TABLET => "the tablet that holds the catalog, the nodes and the time".to_string(),
        _ => format!("tablet {tablet}"),
    };
    let error = Error::new(SqlState::CANNOT_CONNECT_NOW, format!("this node reaches no leader of {partition}"));
    let error = error.with_hint(hint);
    match last {
        Some(last) => error.with_detail(last.message().to_string()).with_cause(last),
        None => error,
    }
}

/// Whether another replica may do what this one did not. What changes nothing may be asked for again in any case.
pub fn is_elsewhere(error: &Error, changes: bool) -> bool {
    let state = error.state();
    let refused =
        state == SqlState::CANNOT_CONNECT_NOW || state.as_str().starts_with("08") || state == SqlState::ADMIN_SHUTDOWN;
    refused && !error.is_final() && (error.effect() == Effect::NotDone || !changes)
}
