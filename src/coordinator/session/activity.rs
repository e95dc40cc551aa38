//! Tells the statistics views what a session runs.
//!
//! The text is hashed and the plan is inspected once, and the result stays with the prepared statement.

use super::{Session, prepared::Prepared};
use crate::{
    base::{fiber, ids::IndexId, text::cut_to_bytes, types::DataType, value::Value},
    coordinator::{
        execution::plan::plan_size::plans_of,
        state::{
            activity::{OwnObjects, Running, ScanKey, statements::StatementKey},
            connection::{Connection, UNIX_TO_2000_MICROS},
        },
    },
    sql::{
        parse::normalize::{self, Constants, SHOWN_BYTES_MAX},
        plan::Node,
        statement::{Body, Statement},
    },
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, Weak},
    time::Duration,
};

/// What the statistics views know of a prepared statement.
pub(super) struct Tracked {
    pub history: Rc<History>,
    counters: RefCell<Option<Counters>>,
}

/// The part of that which outlasts the eviction of its plan.
pub(super) struct History {
    /// On the core's clock.
    created: Duration,
    /// Another statement has made it: PREPARE or DECLARE.
    is_from_sql: bool,
    runs: Cell<u64>,
}

struct Counters {
    /// The plan that they were chosen for. A change of role also makes a new plan.
    plan: Weak<Statement>,
    running: Rc<Running>,
    scans: Vec<Rc<Cell<u64>>>,
    reads_own_objects: bool,
}

impl Tracked {
    pub(super) fn new(session: &Session) -> Tracked {
        let is_from_sql = session.connection.activity.is_active();
        let history = Rc::new(History { created: session.began, is_from_sql, runs: Cell::new(0) });
        Tracked { history, counters: RefCell::new(None) }
    }
}

/// The text and the totals of a statement. Sessions that share its plan have the same role, and so share these too.
fn running_of(connection: &Connection, prepared: &Prepared, statement: &Statement) -> Rc<Running> {
    let shared = prepared.origin.upgrade().filter(|shared| std::ptr::eq(&*shared.statement, statement));
    let known = shared.as_ref().and_then(|shared| shared.running.borrow().clone());
    let text = prepared.parsed().text.as_str();
    if let Some(running) = known.filter(|running| !running.entry.is_removed.get()) {
        if !prepared.parsed().is_stand_in() {
            return running;
        }
        // The statements of a generic plan share only their totals.
        return Rc::new(Running { text: cut_to_bytes(text, SHOWN_BYTES_MAX).into(), entry: running.entry.clone() });
    }
    let constants = if matches!(statement.body, Body::Define(_)) { Constants::Strings } else { Constants::All };
    let role = connection.actor(&connection.catalog()).role;
    let key = StatementKey { role, database: connection.database, query_id: normalize::fingerprint(text, constants) };
    let entry = connection.core.activity.statements.entry(key, || normalize::normalized(text, constants));
    let running = Rc::new(Running { text: cut_to_bytes(text, SHOWN_BYTES_MAX).into(), entry });
    // A portal may be resumed under another role than that of its plan.
    if let Some(shared) = shared.filter(|_| prepared.plan().cached(connection).is_some()) {
        shared.running.replace(Some(running.clone()));
    }
    running
}

impl Counters {
    #[inline(never)]
    fn new(connection: &Connection, prepared: &Prepared, statement: &Statement, plan: Weak<Statement>) -> Counters {
        let running = running_of(connection, prepared, statement);
        let mut counters = Counters { plan, running, scans: Vec::new(), reads_own_objects: false };
        if let Body::PointRead(read) = &statement.body {
            counters
                .add_scan(connection, ScanKey { table: read.table.id, index: IndexId::PRIMARY, is_sequential: false });
        }
        for node in plans_of(statement) {
            counters.add_reads(connection, node);
        }
        counters
    }

    fn add_scan(&mut self, connection: &Connection, key: ScanKey) {
        // The temporary tables of different sessions have the same oids.
        if !key.table.is_temporary() {
            self.scans.push(connection.core.activity.scans(key, || connection.catalog()));
        }
    }

    fn add_reads(&mut self, connection: &Connection, node: &Node) {
        match node {
            Node::Scan(scan) => {
                let is_sequential = scan.index == IndexId::PRIMARY && scan.bounds.is_empty() && !scan.ordered;
                self.add_scan(connection, ScanKey { table: scan.table.id, index: scan.index, is_sequential });
            }
            Node::Virtual { relation, .. } => {
                self.reads_own_objects |=
                    matches!(relation.as_str(), "pg_catalog.pg_prepared_statements" | "pg_catalog.pg_cursors");
            }
            _ => fiber::recurse(|| node.inputs().into_iter().for_each(|input| self.add_reads(connection, input))),
        }
    }
}

/// A statement of the client begins to run with this plan.
pub(super) fn note_start(session: &Session, prepared: &Prepared, statement: &Arc<Statement>) {
    let (connection, tracked) = (&session.connection, &prepared.tracked);
    let mut cached = tracked.counters.borrow_mut();
    cached.take_if(|it| it.plan.as_ptr() != Arc::as_ptr(statement) || it.running.entry.is_removed.get());
    let counters =
        cached.get_or_insert_with(|| Counters::new(connection, prepared, statement, Arc::downgrade(statement)));
    counters.scans.iter().for_each(|scans| scans.update(|count| count + 1));
    tracked.history.runs.update(|runs| runs + 1);
    connection.activity.begin_statement(counters.running.clone(), session.began);
    if counters.reads_own_objects {
        connection.activity.own_objects.replace(own_objects(session));
    }
}

/// A portal that was begun ahead, or suspended, goes on. Its time counts from here.
pub(super) fn note_resume(session: &Session, prepared: &Prepared) {
    let (connection, mut cached) = (&session.connection, prepared.tracked.counters.borrow_mut());
    cached.take_if(|it| it.running.entry.is_removed.get());
    let new = || Counters::new(connection, prepared, &prepared.plan().last(), Weak::new());
    connection.activity.begin_statement(cached.get_or_insert_with(new).running.clone(), session.began);
}

/// It has succeeded with this many rows returned or changed.
#[inline]
pub(super) fn note_end(session: &Session, took: Duration, rows: u64) {
    session.connection.activity.end_statement(took, rows, session.rows_in_run > 0);
    session.connection.activity.note_settings(&session.connection.settings);
}

/// The rows of `pg_prepared_statements` and `pg_cursors`.
#[cold]
fn own_objects(session: &Session) -> OwnObjects {
    let env = session.connection.core.shard.env();
    let created = |history: &History| {
        let age = env.now().saturating_sub(history.created).as_micros() as i64;
        Value::Timestamptz(env.wall_micros() - age - UNIX_TO_2000_MICROS)
    };
    let text = |prepared: &Prepared| Value::text(prepared.parsed().redacted());
    let mut named = Vec::from_iter(session.prepared.iter().filter(|(name, _)| !name.is_empty()));
    named.sort_unstable_by_key(|(name, _)| *name);
    let statements = named.into_iter().map(|(name, prepared)| {
        let types = Value::array(prepared.parameters.iter().map(DataType::oid).map(Value::Oid).collect());
        let (is_from_sql, runs) = (prepared.history.is_from_sql, prepared.history.runs.get());
        let plans = [Value::Int8(runs as i64), Value::Int8(0)];
        let row = [
            Value::text(name),
            Value::text(prepared.shown()),
            created(&prepared.history),
            types,
            Value::Bool(is_from_sql),
        ];
        row.into_iter().chain(plans).collect()
    });
    let cursors = session.portals.named().map(|(name, portal)| {
        let [holdable, binary, scrollable] = [portal.hold.is_some(), false, portal.scroll.is_some()].map(Value::Bool);
        vec![
            Value::text(name),
            text(&portal.prepared),
            holdable,
            binary,
            scrollable,
            created(&portal.prepared.tracked.history),
        ]
    });
    OwnObjects { prepared_statements: statements.collect(), cursors: cursors.collect() }
}
