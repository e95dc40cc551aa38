//! What the sessions and background jobs of one core share: its shard, its metrics and the registry of sessions.

pub mod plan_cache;
pub mod session_memory;

use super::{
    access::{audit::AuditEvent, node_access::NodeAccess},
    activity::{Activity, Client, SessionActivity, cluster_activity, live::Live},
    cancel::{Cancel, Reason},
    pauses::{self, Pauses},
};
use crate::{
    base::{
        ids::{DatabaseId, RoleId, Seat, ShardId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::Table,
    cluster::proto::{CoreMetrics, Latency, Metric},
    error::{Error, Result},
    observe::metrics::{Counter, Gauge, Histogram, ShardRegistry},
    rpc::{Stop, calls},
    shard::Shard,
};
use plan_cache::PlanCache;
use session_memory::SessionMemory;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};
use subtle::ConstantTimeEq;

/// The low bits of a process id number the sessions of a node: the number modulo the node's cores is the session's core.
/// The ten bits above name the node, as they do in a timestamp, so process ids are unique in the cluster.
const SESSION_BITS: u32 = 21;
const SESSION_MASK: u32 = (1 << SESSION_BITS) - 1;

/// The length of a cancel key in protocol 3.2, as in PostgreSQL.
const LONG_KEY_BYTES: usize = 32;

/// What a coordinator counts.
pub struct Metrics {
    /// Time from the start of a statement to its end, its rows' way to the client included.
    pub(in crate::coordinator) statement: Histogram,
    pub(in crate::coordinator) statement_errors: Counter,
    pub(in crate::coordinator) plan_hits: Counter,
    pub(in crate::coordinator) plan_misses: Counter,
    kv_request: Histogram,
    kv_errors: Counter,
    sessions: Gauge,
    /// For the metrics of single tables, which come and go.
    pub(in crate::coordinator) registry: ShardRegistry,
}

impl Metrics {
    /// The metrics of a core.
    pub fn new(registry: &ShardRegistry) -> Metrics {
        let help = "Time from the start of a statement to its end";
        Metrics {
            statement: registry.duration_histogram("distdb_statement_seconds", help, &[]),
            statement_errors: registry.counter("distdb_statement_errors", "Statements that failed", &[]),
            plan_hits: registry.counter("distdb_plan_cache_hits", "Statements whose plan was in the cache", &[]),
            plan_misses: registry.counter("distdb_plan_cache_misses", "Statements that had to be planned", &[]),
            kv_request: registry.duration_histogram("distdb_kv_request_seconds", "Time of a key-value request", &[]),
            kv_errors: registry.counter("distdb_kv_errors", "Key-value requests that failed", &[]),
            sessions: registry.gauge("distdb_sessions", "Open sessions", &[]),
            registry: registry.clone(),
        }
    }

    /// Counts a key-value request that has ended.
    pub(in crate::coordinator) fn count_kv_request(&self, took: Duration, has_failed: bool) {
        self.kv_request.observe_duration(took);
        self.kv_errors.add(has_failed.into());
    }

    /// What clients have done on this core, by the names of `/cluster/metrics`.
    fn report(&self, uptime: Duration) -> CoreMetrics {
        let values = [
            ("uptime_ms", uptime.as_millis() as u64),
            ("statements", self.statement.count()),
            ("statement_errors", self.statement_errors.get()),
            ("kv_requests", self.kv_request.count()),
            ("kv_errors", self.kv_errors.get()),
            ("connections", self.sessions.get().unsigned_abs()),
        ];
        let latencies = [("statement_latency", &self.statement), ("kv_latency", &self.kv_request)];
        CoreMetrics {
            values: values.map(|(name, value)| Metric { name: name.into(), value }).into(),
            latencies: latencies
                .map(|(name, it)| Latency { name: name.into(), counts: it.counts(), sum_us: it.sum() })
                .into(),
            ..CoreMetrics::default()
        }
    }
}

/// What the sessions of a core share.
pub struct Core {
    pub shard: Shard,
    pub metrics: Metrics,
    /// The open sessions, by their number on this node.
    sessions: RefCell<BTreeMap<u32, Canceller>>,
    next_session: Cell<u32>,
    pub session_memory: SessionMemory,
    pub plans: PlanCache,
    /// When the core began to serve, in microseconds since the Unix epoch.
    pub started_micros: i64,
    /// The counters of the statistics views.
    pub activity: Activity,
    /// The rows of system relations that were made last.
    pub system_rows: RefCell<crate::sql::system::Cache>,
    /// About how many rows tables have.
    pub live: Rc<Live>,
    /// A tablet that this core has closed a partition of, to hand it over.
    pub closing: Cell<Option<TabletId>>,
    pub pauses: Pauses,
    /// Sessions that clients may have on this core, if it serves PostgreSQL's protocol.
    pub sessions_max: Cell<Option<usize>>,
    /// The port at which it does, or 0.
    pub pg_port: Cell<u16>,
    pub access: RefCell<NodeAccess>,
    /// Set when the node stops taking statements.
    pub stopping: Cell<bool>,
}

struct Canceller {
    key: Vec<u8>,
    cancel: Weak<Cancel>,
    activity: Rc<SessionActivity>,
}

impl Core {
    /// The shared state of a shard's core. It receives the cancel requests for the core's sessions.
    pub fn new(shard: Shard, metrics: Metrics) -> Rc<Core> {
        // A process id from before a restart should not name a new session.
        let started_micros = shard.env().wall_micros();
        let first_session = started_micros as u32 & SESSION_MASK;
        let core = Rc::new(Core {
            session_memory: SessionMemory::new(shard.scratch().budget()),
            plans: PlanCache::default(),
            shard,
            metrics,
            sessions: RefCell::default(),
            next_session: Cell::new(first_session),

            started_micros,
            activity: Activity::default(),
            system_rows: RefCell::default(),
            live: Rc::default(),
            closing: Cell::default(),
            pauses: Pauses::default(),
            sessions_max: Cell::new(None),
            pg_port: Cell::new(0),
            access: RefCell::default(),
            stopping: Cell::new(false),
        });
        let canceller = Rc::downgrade(&core);
        core.shard.on_cancel(Rc::new(move |number: u32, key: Option<&[u8]>, ends: bool| {
            canceller.upgrade().is_some_and(|core: Rc<Core>| core.stop_here(number, key, ends))
        }));
        let observer = Rc::downgrade(&core);
        core.shard.on_activity(Rc::new(move |request| {
            observer.upgrade().map(|core| cluster_activity::answer(&core, request)).unwrap_or_default()
        }));
        let paused = Rc::downgrade(&core);
        core.shard.on_pause(Rc::new(move |request| {
            paused.upgrade().map(|core| pauses::answer(&core, request)).unwrap_or_default()
        }));
        let (reporter, began) = (Rc::downgrade(&core), core.shard.env().now());
        core.shard.on_metrics(Rc::new(move || {
            reporter.upgrade().map(|core| core.metrics.report(core.shard.env().now().saturating_sub(began)))
        }));
        core
    }

    /// Writes a line of the audit log, which a node has only while clients must log in.
    pub fn audit(&self, event: &AuditEvent) {
        if self.shard.transactions().with_catalog(|catalog| catalog.roles().require_authentication()) {
            self.access.borrow().record(self.shard.env(), event);
        }
    }

    /// Number of open sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.borrow().len()
    }

    /// The node has waited long enough: running statements end with 57P01, new ones are refused.
    pub fn shut_down(&self) {
        self.stopping.set(true);
        self.shard.kv().begin_shutdown();
        for session in self.sessions.borrow().values() {
            if let Some(cancel) = session.cancel.upgrade() {
                cancel.request(Reason::Shutdown);
            }
        }
    }

    /// Where the session with this process id would be; `None` if its node is no member.
    pub fn seat_of(&self, process_id: i32) -> Option<Seat> {
        let process = u32::try_from(process_id).ok().filter(|process| process & SESSION_MASK != 0)?;
        let topology = self.shard.control().topology();
        let (node, member) = topology.members.iter().find(|(node, _)| node_bits(node.0) == process & !SESSION_MASK)?;
        Some(Seat { node: *node, core: ShardId((process & SESSION_MASK).checked_rem(member.cores.into())? as u16) })
    }

    /// Stops a session of any node; false if there is none.
    pub async fn stop(&self, process_id: i32, how: Stop) -> Result<bool> {
        let (Some(seat), router) = (self.seat_of(process_id), self.shard.router()) else { return Ok(false) };
        router.call_seat(seat, calls::CancelSession { session: process_id as u32 & SESSION_MASK, how }).await
    }

    /// Cancels the statement of a session of any node; false unless the key is that session's.
    pub async fn cancel_with_key(&self, process_id: i32, key: &[u8]) -> Result<bool> {
        if let Ok(secret) = <[u8; 4]>::try_from(key) {
            return self.stop(process_id, Stop { secret: Some(i32::from_be_bytes(secret)), ends: false }).await;
        }
        let (Some(seat), router) = (self.seat_of(process_id), self.shard.router()) else { return Ok(false) };
        router
            .call_seat(seat, calls::CancelWithKey { session: process_id as u32 & SESSION_MASK, key: key.to_vec() })
            .await
    }

    /// Replaces a session's cancel key by a long one. `None` if the session has ended.
    pub fn lengthen_cancel_key(&self, process_id: i32) -> Option<Vec<u8>> {
        let mut key = vec![0; LONG_KEY_BYTES];
        self.shard.env().fill_random(&mut key);
        self.sessions.borrow_mut().get_mut(&(process_id as u32 & SESSION_MASK))?.key.clone_from(&key);
        Some(key)
    }

    fn stop_here(&self, number: u32, key: Option<&[u8]>, ends: bool) -> bool {
        let sessions = self.sessions.borrow();
        let named = sessions.get(&number).filter(|session| key.is_none_or(|key| key.ct_eq(&session.key).into()));
        let Some(cancel) = named.and_then(|session| session.cancel.upgrade()) else { return false };
        cancel.request(if ends { Reason::Terminated } else { Reason::User });
        true
    }

    /// A number for a row of a table without a primary key; unique on this node.
    pub fn row_id(&self, table: &Table) -> i64 {
        match table.primary_key {
            Some(_) => 0,
            None => self.shard.sequencer().next().0 as i64,
        }
    }

    /// Enters a session and gives it its process id.
    pub fn register_session(&self, secret: i32, cancel: &Rc<Cancel>, client: Client) -> Result<Rc<SessionActivity>> {
        let (mut sessions, cores) = (self.sessions.borrow_mut(), u32::from(self.shard.count()).max(1));
        let (slots, first) = (SESSION_MASK / cores, self.next_session.get());
        let mut numbers = (first..first + slots).map(|slot| slot % slots * cores + u32::from(self.shard.id().0));
        let Some(number) = numbers.find(|number| *number != 0 && !sessions.contains_key(number)) else {
            return Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already"));
        };
        self.next_session.set(number / cores + 1);
        let process_id = (node_bits(self.shard.router().node().0) | number) as i32;
        let activity = self.activity.open_session(process_id, client, self.shard.env());
        let key = secret.to_be_bytes().to_vec();
        sessions.insert(number, Canceller { key, cancel: Rc::downgrade(cancel), activity: activity.clone() });
        self.metrics.sessions.set(sessions.len() as i64);
        Ok(activity)
    }

    /// Enters a job of the node itself, so that a shutdown cancels it. It has no database, and the views do not list it.
    pub fn register(&self, secret: i32, cancel: &Rc<Cancel>) -> i32 {
        let (role, database) = (RoleId::ADMINISTRATOR, DatabaseId::default());
        let client = Client { role, user: String::new(), database, remote: String::new() };
        self.register_session(secret, cancel, client).map_or(0, |activity| activity.process_id)
    }

    /// The state of a session of this core.
    pub fn session_activity(&self, process_id: i32) -> Option<Rc<SessionActivity>> {
        self.sessions.borrow().get(&(process_id as u32 & SESSION_MASK)).map(|session| session.activity.clone())
    }

    /// That of all its sessions.
    pub(super) fn session_activities(&self) -> Vec<Rc<SessionActivity>> {
        self.sessions.borrow().values().map(|session| session.activity.clone()).collect()
    }

    pub fn unregister(&self, process_id: i32) {
        self.system_rows.borrow_mut().forget(process_id);
        let mut sessions = self.sessions.borrow_mut();
        sessions.remove(&(process_id as u32 & SESSION_MASK));
        self.metrics.sessions.set(sessions.len() as i64);
    }
}

/// A node's part of its process ids.
fn node_bits(node: u32) -> u32 {
    (node % Timestamp::NODES_MAX as u32) << SESSION_BITS
}
