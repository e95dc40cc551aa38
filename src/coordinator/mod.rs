//! Row 5: runs statements. A session on the core that took the connection binds and plans a statement, sends fragments and
//! writes to the shards that own the rows, gathers, and ends the transaction.
//!
//! What it does not do: speak a protocol (that is `server`), read storage (that is `shard`), or decide conflicts (`txn`).
//!
//! Invariants: nothing is acknowledged before the shards said it is durable; a failed statement of an implicit
//! transaction leaves nothing; a change of the catalog reaches every core before it is acknowledged. Everything here runs
//! on one core; another core is reached only through [`crate::shard::Shard::call`] and `fragment`.
//!
//! Start with [`Session::start_simple`] and `run.rs`; `commit.rs` ends transactions, `refresh.rs` moves their
//! snapshots, `newer.rs` says what these do not show, `ddl/` changes the catalog.

mod admit;
mod analyze;
mod aside;
mod cancel;
mod catch_up;
mod commit;
mod context;
mod copy;
mod cursor;
mod ddl;
mod explain;
mod found;
mod gather;
mod insert;
mod jobs;
mod kept;
mod key_value;
mod live;
mod load;
mod modify;
mod newer;
mod point;
mod portals;
mod prepared;
mod refresh;
mod run;
mod scroll;
mod session;
mod settings;
mod subplans;
mod transaction;
mod upsert;
mod utility;

pub use copy::CopyRows;
pub use key_value::Change;
pub use prepared::Prepared;
pub use session::{Fetch, IdleLimit, Notice, Session, Started, Startup, Watcher};

// What the doors need of the rows below.
pub use crate::sql::{
    execute::memory::Held as Memory,
    parse::{Parsed, Script},
    plan::Field,
    utility::CopyFormat,
};

use crate::{
    base::ids::{ShardId, TabletId, TransactionId},
    catalog::Table,
    error::{Error, Result},
    observe::metrics::{Gauge, Histogram, ShardRegistry},
    shard::{Request, Response, Shard, Stop},
};
use cancel::{Cancel, Reason};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
};

/// Bits of a process id that count sessions; the bits above name the core.
const SESSION_BITS: u32 = 20;
const SESSION_MASK: u32 = (1 << SESSION_BITS) - 1;

/// The coordinator of one core.
#[derive(Clone)]
pub struct Coordinator(Rc<Core>);

/// What a coordinator counts.
pub struct Metrics {
    /// Time from the start of a statement to its end, its rows' way to the client included.
    statement: Histogram,
    sessions: Gauge,
}

impl Metrics {
    /// The metrics of a core.
    pub fn new(registry: &ShardRegistry) -> Metrics {
        let help = "Time from the start of a statement to its end";
        Metrics {
            statement: registry.duration_histogram("distdb_statement_seconds", help, &[]),
            sessions: registry.gauge("distdb_sessions", "Open sessions", &[]),
        }
    }
}

/// What the sessions of a core share.
pub(crate) struct Core {
    pub shard: Shard,
    metrics: Metrics,
    /// Sessions that can be cancelled, by their number on this core.
    sessions: RefCell<BTreeMap<u32, Canceller>>,
    next_session: Cell<u32>,
    /// Transactions whose commit every participant has on disk, by participant: soon forgotten.
    over: RefCell<BTreeMap<TabletId, Vec<TransactionId>>>,
    /// About how many rows tables have.
    live: Rc<live::Live>,
    /// A tablet that this core has closed a partition of, to hand it over.
    closing: Cell<Option<TabletId>>,
    /// Sessions that clients may have on this core, if it serves PostgreSQL's protocol.
    sessions_max: Cell<Option<usize>>,
    /// Set when the node stops taking statements.
    stopping: Cell<bool>,
}

struct Canceller {
    secret: i32,
    cancel: Weak<Cancel>,
}

impl Coordinator {
    /// The coordinator of a shard's core.
    pub fn new(shard: Shard, metrics: Metrics) -> Coordinator {
        // Not the same on every node: who names a session on the wrong one is not to meet another.
        let first_session = shard.env().wall_micros() as u32 & SESSION_MASK;
        let core = Rc::new(Core {
            shard,
            metrics,
            sessions: RefCell::default(),
            next_session: Cell::new(first_session),
            over: RefCell::default(),
            live: Rc::default(),
            closing: Cell::default(),
            sessions_max: Cell::new(None),
            stopping: Cell::new(false),
        });
        let canceller = Rc::downgrade(&core);
        core.shard.on_cancel(Rc::new(move |number, how| {
            canceller.upgrade().is_some_and(|core: Rc<Core>| core.stop_here(number, how))
        }));
        Coordinator(core)
    }

    /// The shard on this core.
    pub fn shard(&self) -> &Shard {
        &self.0.shard
    }

    /// Number of open sessions.
    pub fn sessions(&self) -> usize {
        self.0.sessions.borrow().len()
    }

    /// Says how many sessions the server admits on each core, for `max_connections` to show.
    pub(crate) fn set_sessions_max(&self, sessions: usize) {
        self.0.sessions_max.set(Some(sessions));
    }

    /// Begins a session, or says why it may not: 3D000 for an unknown database, 22023 for a bad setting.
    pub fn open_session(&self, startup: Startup) -> Result<Session> {
        Session::open(self.0.clone(), startup)
    }

    /// Stops whatever the session with this process id runs, if the secret fits. It says nothing about success.
    pub async fn cancel(&self, process_id: i32, secret: i32) {
        if let Err(error) = self.0.stop(process_id, Stop { secret: Some(secret), ends: false }).await {
            tracing::debug!(%error, "cancel request did not reach its core");
        }
    }

    /// The node has waited long enough: running statements end with 57P01, new ones are refused.
    pub fn shut_down(&self) {
        self.0.stopping.set(true);
        for session in self.0.sessions.borrow().values() {
            if let Some(cancel) = session.cancel.upgrade() {
                cancel.request(Reason::Shutdown);
            }
        }
    }
}

impl Core {
    /// Stops the session with a process id of this node; false if there is none.
    async fn stop(&self, process_id: i32, how: Stop) -> Result<bool> {
        let Ok(process) = u32::try_from(process_id) else { return Ok(false) };
        let (core, number) = ((process >> SESSION_BITS) as u16, process & SESSION_MASK);
        if core >= self.shard.count() {
            return Ok(false);
        }
        if ShardId(core) == self.shard.id() {
            return Ok(self.stop_here(number, how));
        }
        match self.shard.call(TabletId::home(ShardId(core)), Request::Cancel { session: number, how }).await? {
            Response::Found(found) => Ok(found),
            _ => Err(Error::internal("a cancel request was answered with something else")),
        }
    }

    fn stop_here(&self, number: u32, how: Stop) -> bool {
        let sessions = self.sessions.borrow();
        let named = sessions.get(&number).filter(|session| how.secret.is_none_or(|secret| secret == session.secret));
        let Some(cancel) = named.and_then(|session| session.cancel.upgrade()) else { return false };
        cancel.request(if how.ends { Reason::Terminated } else { Reason::User });
        true
    }

    /// A number for a row of a table without a primary key; unique on this node.
    fn row_id(&self, table: &Table) -> i64 {
        match table.primary_key {
            Some(_) => 0,
            None => self.shard.sequencer().next().0 as i64,
        }
    }

    /// Enters a session and gives it its process id.
    fn register(&self, secret: i32, cancel: &Rc<Cancel>) -> i32 {
        let mut sessions = self.sessions.borrow_mut();
        let mut number = self.next_session.get();
        while sessions.contains_key(&number) || number == 0 {
            number = (number + 1) & SESSION_MASK;
        }
        self.next_session.set((number + 1) & SESSION_MASK);
        sessions.insert(number, Canceller { secret, cancel: Rc::downgrade(cancel) });
        self.metrics.sessions.set(sessions.len() as i64);
        ((u32::from(self.shard.id().0) << SESSION_BITS) | number) as i32
    }

    fn unregister(&self, process_id: i32) {
        let mut sessions = self.sessions.borrow_mut();
        sessions.remove(&(process_id as u32 & SESSION_MASK));
        self.metrics.sessions.set(sessions.len() as i64);
    }
}
