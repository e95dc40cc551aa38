//! The batches that wait for each server. Callers fill them on their own threads, and wake the driver's thread only when one is due.
//!
//! An operation leaves at once if its lane has no batch in flight. Otherwise it may wait for an answer, or for
//! enough others to join it ([`Lane::is_due`]).
//!
//! The routes are hints. A server leaves the keys of others undone, and the single calls that follow correct the routes.

use super::{
    batch::{Batch, Item, Kind, Ticket},
    dispatch::{CachedMap, Target},
    lock,
    multi_batch::Quorums,
};
use crate::{
    base::{hash::HashMap, limits::CALLS_PER_LINK_MAX, sqlstate::SqlState},
    env::{queue::Sender, wait::Stopwatch},
    error::Error,
    transport::kv::{Request, batch::REQUEST_BYTES_MAX},
};
use std::{
    collections::{BTreeMap, VecDeque},
    mem::{replace, take},
    sync::{Arc, Mutex},
    task::{Poll, Waker},
    time::Duration,
};

/// Batches of a lane in flight from which on further operations wait. Writes have one more, which waits at the node for the sync.
const GET_BATCHES: usize = 2;
const WRITE_BATCHES: usize = 3;
/// A multi-leader batch takes one more round of messages whatever its size, so fewer and larger ones cost less.
const MULTI_LEADER_BATCHES: usize = 2;
/// So many operations leave in any case, or the round trip would limit the throughput.
const ENOUGH_ITEMS: usize = 32;
/// A longer operation gains nothing from a batch, and would delay the others.
const ITEM_BYTES_MAX: usize = REQUEST_BYTES_MAX / 4;
/// Operations in all batches; further callers wait for room.
const ITEMS_MAX: usize = CALLS_PER_LINK_MAX;
/// For so long a lane takes nothing after a server has said that it takes no batches.
const REFUSAL_TIME: Duration = Duration::from_secs(5);
/// Namespaces whose routes and lanes are kept.
const NAMESPACES_MAX: usize = 1024;

/// Where the batches of a namespace go.
#[derive(Default)]
pub(super) enum Routes {
    /// It has no batches.
    #[default]
    Nowhere,
    AnyRouter,
    ByTablet {
        map: CachedMap,
        targets: HashMap<u32, Option<Target>>,
        expiry: Duration,
    },
}

/// Names a lane: the operations of one kind and namespace for one server.
#[derive(Clone)]
pub(super) struct LaneId {
    pub namespace: Arc<str>,
    pub target: Target,
    pub kind: Kind,
    pub quorums: Quorums,
}

#[derive(Default)]
struct Lane {
    /// Writes with other quorums have another lane, so that a low quorum never waits for a high one.
    quorums: Quorums,
    /// As its last response has shown.
    is_multi_leader: bool,
    /// All but the last are full.
    queued: VecDeque<Batch>,
    items_queued: usize,
    batches_in_flight: usize,
    items_in_flight: usize,
    /// The most operations that were lately queued or in flight together.
    load: usize,
    /// It is in [`State::due`].
    is_listed: bool,
    refused: Option<Stopwatch>,
}

#[derive(Default)]
struct Namespace {
    routes: Routes,
    lanes: BTreeMap<(Target, Kind), Vec<Lane>>,
}

#[derive(Default)]
struct State {
    namespaces: BTreeMap<String, Namespace>,
    /// The lanes that may have a batch to send.
    due: Vec<LaneId>,
    /// Queued or in flight.
    items: usize,
    /// The callers that wait for room.
    blocked: Vec<Waker>,
}

/// All lanes of one driver. No caller is woken under the lock, since its waker may run any code.
pub(super) struct Lanes {
    state: Mutex<State>,
    /// Has the driver's thread call [`Lanes::take_due`].
    bell: Sender<()>,
}

impl Lanes {
    pub fn new(bell: Sender<()>) -> Lanes {
        Lanes { state: Mutex::default(), bell }
    }

    /// Adds an operation to a batch, once there is room. `None` if it has to be sent singly.
    pub fn poll_push(&self, options: &Request, item: &Item<'_>, waker: &Waker) -> Poll<Option<Ticket>> {
        if item.key[0].len() + item.key[1].len() + item.value.map_or(0, <[u8]>::len) > ITEM_BYTES_MAX {
            return Poll::Ready(None);
        }
        let (age, mut state) = (Stopwatch::start(), lock(&self.state));
        let State { namespaces, due, items, blocked } = &mut *state;
        let Some((target, lane)) =
            namespaces.get_mut(&options.namespace).and_then(|known| known.lane_for(options, item))
        else {
            return Poll::Ready(None);
        };
        if *items >= ITEMS_MAX {
            if !blocked.last().is_some_and(|last| last.will_wake(waker)) {
                blocked.push(waker.clone());
            }
            return Poll::Pending;
        }
        let ticket = lane.push(item, age);
        *items += usize::from(ticket.is_some());
        if lane.is_due(item.kind) && !replace(&mut lane.is_listed, true) {
            due.push(LaneId {
                namespace: options.namespace.as_str().into(),
                target,
                kind: item.kind,
                quorums: lane.quorums.clone(),
            });
            drop(state);
            // If the queue is full, the bell has been rung already.
            let _ = self.bell.try_send(());
        }
        Poll::Ready(ticket)
    }

    /// The batches to send now. Each is in flight until [`Lanes::finish`].
    pub fn take_due(&self) -> Vec<(LaneId, Batch)> {
        let (mut state, mut batches) = (lock(&self.state), Vec::new());
        while let Some(id) = state.due.pop() {
            let Some(lane) = state.lane(&id) else { continue };
            lane.is_listed = false;
            while let Some(batch) = lane.take_batch(id.kind) {
                batches.push((id.clone(), batch));
            }
        }
        batches
    }

    /// Notes that a batch has failed. Returns the queued ones of its lane, which would meet the same failure.
    pub fn fail(&self, id: &LaneId, error: &Error) -> VecDeque<Batch> {
        let mut state = lock(&self.state);
        let Some(lane) = state.lane(id) else { return VecDeque::new() };
        if error.state() == SqlState::FEATURE_NOT_SUPPORTED {
            lane.refused = Some(Stopwatch::start());
        }
        let (unsent, count) = (take(&mut lane.queued), take(&mut lane.items_queued));
        state.items -= count;
        unsent
    }

    /// Ends a batch of `count` operations. The next one of its lane may be due then.
    pub fn finish(&self, id: LaneId, count: usize, is_multi_leader: bool) {
        let mut state = lock(&self.state);
        let Some(lane) = state.lane(&id) else { return };
        lane.is_multi_leader = is_multi_leader;
        lane.batches_in_flight -= 1;
        lane.items_in_flight -= count;
        if lane.is_due(id.kind) && !replace(&mut lane.is_listed, true) {
            state.due.push(id);
        }
        state.items -= count;
        let blocked = take(&mut state.blocked);
        drop(state);
        blocked.into_iter().for_each(Waker::wake);
    }

    pub fn change_routes(&self, namespace: &str, change: impl FnOnce(&mut Routes)) {
        let namespaces = &mut lock(&self.state).namespaces;
        if let Some(known) = namespaces.get_mut(namespace) {
            return change(&mut known.routes);
        }
        if namespaces.len() >= NAMESPACES_MAX {
            namespaces.retain(|_, known| {
                known.lanes.values().flatten().any(|lane| lane.items_queued + lane.items_in_flight > 0)
            });
        }
        change(&mut namespaces.entry(namespace.into()).or_default().routes);
    }

    pub fn is_idle(&self) -> bool {
        lock(&self.state).items == 0
    }

    /// Fails what is queued. Without routes, the lanes take nothing more.
    pub fn close(&self) {
        let state = take(&mut *lock(&self.state));
        state.blocked.into_iter().for_each(Waker::wake);
    }
}

impl State {
    fn lane(&mut self, id: &LaneId) -> Option<&mut Lane> {
        let lanes = self.namespaces.get_mut(&*id.namespace)?.lanes.get_mut(&(id.target, id.kind))?;
        lanes.iter_mut().find(|lane| lane.quorums == id.quorums)
    }
}

impl Namespace {
    fn lane_for(&mut self, options: &Request, item: &Item<'_>) -> Option<(Target, &mut Lane)> {
        let target = match &self.routes {
            Routes::Nowhere => return None,
            Routes::AnyRouter => Target::AnyRouter,
            Routes::ByTablet { map, .. } if item.kind == Kind::Get && !map.0.has_leaders() => return None,
            Routes::ByTablet { map, targets, .. } => {
                (*targets.get(&map.0.message.partitions[map.0.partition_of_parts(item.key)].tablet)?)?
            }
        };
        let lanes = self.lanes.entry((target, item.kind)).or_default();
        let index = lanes.iter().position(|lane| lane.quorums.are_those_of(options)).unwrap_or(lanes.len());
        if index == lanes.len() {
            lanes.push(Lane { quorums: Quorums::of(options), ..Lane::default() });
        }
        let lane = &mut lanes[index];
        lane.refused.take_if(|refused| refused.elapsed() >= REFUSAL_TIME);
        lane.refused.is_none().then_some((target, lane))
    }
}

impl Lane {
    fn push(&mut self, item: &Item<'_>, age: Stopwatch) -> Option<Ticket> {
        let ticket = self.queued.back_mut().and_then(|last| last.push(item, age)).or_else(|| {
            let mut batch = Batch::new(item.kind, age);
            batch.push(item, age).inspect(|_| self.queued.push_back(batch))
        });
        self.items_queued += usize::from(ticket.is_some());
        ticket
    }

    /// Whether the queued operations leave now. Beside other batches they must be a fair part of the load: callers that wait
    /// for their answers return in the groups in which they left, so small batches would stay small.
    fn is_due(&self, kind: Kind) -> bool {
        let (queued, batches) = (self.items_queued, self.batches_in_flight);
        let batches_max = match kind {
            Kind::Get => GET_BATCHES,
            Kind::Write if self.is_multi_leader => MULTI_LEADER_BATCHES,
            Kind::Write => WRITE_BATCHES,
        };
        queued > 0
            && (batches == 0 || queued >= ENOUGH_ITEMS || batches < batches_max && queued >= self.load / batches_max)
    }

    /// The oldest batch, if one is due.
    fn take_batch(&mut self, kind: Kind) -> Option<Batch> {
        if !self.is_due(kind) {
            return None;
        }
        let batch = self.queued.pop_front()?;
        self.load = (self.load * 7 / 8).max(self.items_queued + self.items_in_flight);
        self.items_queued -= batch.count;
        self.items_in_flight += batch.count;
        self.batches_in_flight += 1;
        Some(batch)
    }
}
