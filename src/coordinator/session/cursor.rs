//! Cursors of SQL: DECLARE, FETCH, MOVE, CLOSE. A cursor is a portal that is begun by a statement. It goes forward only,
//! unless it is declared with SCROLL: then the rows that it has passed are kept (`scroll.rs`).
//!
//! A cursor sees what its transaction saw and had written when it was declared, and ends with the transaction unless it is
//! declared WITH HOLD (`ending.rs`).

use super::{
    Session,
    admit::memory_of_values,
    portals::{Hold, Portal, cannot_be_run},
    prepared::Prepared,
    progress::split,
    protocol::Started,
    run::{self, Run},
    scroll::Scroll,
    sealing,
    tag::Tag,
};
use crate::{
    base::{batch::Batch, boxed::boxed, limits, sqlstate::SqlState, types::DataType, value::Value},
    coordinator::{
        dml::copy_lock::hold_tables,
        execution::{
            admission::{Entry, admit},
            host::locking::{CursorLocks, cursor_row, without_changed_rows},
            nested::{locks_rows, next_recorded, tables_in_use::note_cursor},
            plan::plan_size::kept_bytes,
            query::{kept::Kept, subplans::statement_context},
            read::point_read,
        },
        state::{
            policy_watch::PolicyFetch,
            transaction::cursor_rows::{Passed, Recording},
        },
    },
    error::{Error, Result},
    sql::{plan::Field, statement::Body, syntax::utility::Travel, utility::Utility},
};
use std::{rc::Rc, sync::Arc};

/// How much of a cursor WITH HOLD a commit reads into memory without need.
const READ_AHEAD_BYTES: usize = 4 << 20;

/// A FETCH that is under way.
pub struct Fetching {
    cursor: String,
    /// Rows it may still give.
    left: usize,
    given: u64,
    /// It is no FETCH, but the Execute message.
    pub(super) is_execute: bool,
}

impl Fetching {
    /// One that goes on to the last row.
    pub(super) fn of_all(cursor: &str, is_execute: bool) -> Fetching {
        Fetching { cursor: cursor.to_string(), left: usize::MAX, given: 0, is_execute }
    }

    fn count(&mut self, batch: Batch) -> Batch {
        self.left -= batch.rows;
        self.given += batch.rows as u64;
        batch
    }

    /// The command tag.
    pub fn tag(&self) -> Tag {
        if self.is_execute { Tag::new("SELECT") } else { Tag::counted("FETCH", self.given) }
    }
}

pub(super) async fn declare_cursor(
    session: &mut Session,
    utility: &Utility,
    values: Vec<Value>,
    declare: &Prepared,
) -> Result<()> {
    let Utility::Declare { name, scroll, is_held, statement: text } = utility else {
        return Err(Error::internal("another statement is run as DECLARE"));
    };
    if !is_held && !session.in_block {
        session.connection.in_block("DECLARE CURSOR")?;
    }
    if session.portals.get(name).is_some() {
        return Err(Error::new(SqlState::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
    }
    if session.portals.len() >= limits::SESSION_PORTALS_MAX {
        return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many cursors")
            .with_hint("CLOSE those that are not needed any more."));
    }
    let oids: Vec<u32> = declare.parameters().iter().map(DataType::oid).collect();
    let prepared = Prepared::new(session, session.parse_one(text).await?, &oids).await?;
    let memory = session.connection.core.session_memory.reserve(kept_bytes(prepared.plan()))?;
    let prepared = Rc::new(prepared.keeping(memory));
    if (*is_held || *scroll) && locks_rows(&prepared.plan().last()) {
        let kind = if *is_held { "CURSOR WITH HOLD" } else { "SCROLL CURSOR" };
        let error =
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("DECLARE {kind} ... FOR UPDATE is not supported"));
        return Err(error.with_detail("Such a cursor must be READ ONLY."));
    }
    if !prepared.is_query() {
        return Err(Error::unsupported("a cursor over a statement that is not a query"));
    }
    let memory = memory_of_values(session, name, &values)?;
    let mut portal = Portal::new(prepared.clone(), values, Some(memory));
    portal.scroll = scroll.then(|| Box::new(Scroll::new(&session.connection)));
    let sees_own_writes =
        session.connection.kv().is_some_and(|kv| !kv.participants().is_empty() || kv.catalog_change().is_some());
    portal.hold = is_held
        .then(|| Box::new(Hold { ahead: Kept::spilling(&session.connection), sees_own_writes, is_lasting: false }));
    let current = cursor_row(&prepared.plan().last(), prepared.shared_fields(), &session.connection);
    session.connection.cursor_rows.open(name, &current);
    portal.current = Some(current);
    session.portals.insert(name, portal);
    let last_in_batch = session.last_in_batch;
    begin_portal(session, name, true).await?;
    session.last_in_batch = last_in_batch;
    Ok(())
}

/// Fixes what the query of a portal sees, ahead of its first row. Other statements, and portals that were begun, stay as
/// they are. The portal is closed if that fails. Without `stays_open` it is run before the client hears of it.
pub(super) async fn begin_portal(session: &mut Session, name: &str, stays_open: bool) -> Result<()> {
    let Some(portal) = session.portals.get_mut(name).filter(|portal| portal.prepared.is_query()) else {
        return Ok(());
    };
    let Some(values) = portal.values.take() else { return Ok(()) };
    let (prepared, declared) = (portal.prepared.clone(), portal.current.clone());
    prepared.note_run();
    (session.last_in_batch, session.ends_script) = (false, false);
    let (statement, connection) = (Arc::clone(&prepared.plan().last_shared()), &session.connection);
    let followed = declared.as_ref().map(|current| current.updatable_tables()).unwrap_or_default();
    let is_locking = locks_rows(&statement);
    let current = declared.or_else(|| is_locking.then(|| cursor_row(&statement, prepared.shared_fields(), connection)));
    let locks = current.as_ref().filter(|_| is_locking).map(|it| CursorLocks::of(&statement, it, connection));
    session.connection.cursor_rows.resume_recording(current.as_ref(), 0);
    session.state.runs_twice = locks == Some(CursorLocks::Twice);
    let begun = begin_query(session, &prepared, values, locks).await;
    session.state.runs_twice = false;
    session.connection.cursor_rows.end_recording(Recording::default());
    let mut run = begun.inspect_err(|_| _ = session.portals.remove(name))?;
    run.hold_tables(session);
    session.connection.activity.release_tables();
    if let Some(current) = &current {
        current.usage.get_or_init(|| note_cursor(&mut session.connection, &prepared.plan().last(), followed));
    }
    let policies = PolicyFetch::at_open(session.state.policy_watch.as_ref(), &session.connection)?;
    if let Some(portal) = session.portals.get_mut(name) {
        (portal.current, portal.policies) = (current, policies);
        (portal.suspended, portal.context) = (Some(run), session.state.context.take());
    }
    if stays_open {
        sealing::keep_portal(session, name).await.inspect_err(|_| _ = session.portals.remove(name))?;
    }
    Ok(())
}

async fn begin_query(
    session: &mut Session,
    prepared: &Rc<Prepared>,
    values: Vec<Value>,
    locks: Option<CursorLocks>,
) -> Result<Run> {
    if super::own_writes::has_deferred(session) {
        super::own_writes::send_deferred(session).await?;
    }
    // With a transaction, a read of one row takes its snapshot too.
    session.connection.open_transaction();
    if matches!(locks, Some(CursorLocks::AtOpen | CursorLocks::Twice)) {
        boxed(run::start(session, prepared.clone(), values.clone())).await?;
        let run = std::mem::replace(&mut session.run, Run::None);
        if locks == Some(CursorLocks::AtOpen) {
            return Ok(run);
        }
        session.connection.cursor_rows.restart_recording();
    } else {
        session.connection.start_statement();
    }
    let mut statement = match matches!(locks, Some(CursorLocks::OnFetch | CursorLocks::SkippingOnFetch)) {
        true => boxed(hold_tables(&mut session.execution(), prepared.plan(), &values, Entry::INNER)).await?,
        false => admit(&mut session.execution(), prepared.plan(), &values, Entry::INNER).await?,
    };
    if matches!(locks, Some(CursorLocks::Twice | CursorLocks::OnFetch)) {
        statement = boxed(statement.for_fetch(&session.connection, prepared.plan(), &values)).await?;
    }
    let context = statement_context(&mut session.execution(), &statement, values).await?;
    match &statement.body {
        Body::Query(node) => {
            let mut query = session.execution().query(node, context)?;
            query.deadline = None;
            Ok(Run::Query(Box::new(query)))
        }
        Body::PointRead(_) => {
            let batch = point_read(&mut session.execution(), &statement, &context).await?;
            let tag = Tag::counted("SELECT", batch.rows as u64);
            Ok(Run::Rows { batches: Kept::of(batch), tag })
        }
        _ => Err(Error::internal("a query was planned as something else")),
    }
}

/// The columns of a cursor that can be read from.
fn cursor_fields(session: &Session, name: &str) -> Result<Rc<[Field]>> {
    let portal = session.portals.get(name).ok_or_else(|| no_cursor(name))?;
    if portal.failed {
        return Err(cannot_be_run(name));
    }
    if !portal.prepared.is_query() {
        let error = Error::unsupported("FETCH or MOVE in a portal that is not a query");
        return Err(error.with_hint("Run the portal with the Execute message."));
    }
    Ok(portal.prepared.shared_fields())
}

pub(super) async fn start_fetch(
    session: &mut Session,
    name: &str,
    travel: Travel,
    fetch: &Prepared,
) -> Result<Started> {
    let fields = cursor_fields(session, name)?;
    fetch.check_fields(&fields)?;
    session.run = match scrolled(session, name, travel, true).await? {
        Some((count, batches)) => Run::Rows { batches, tag: format!("FETCH {count}").into() },
        None => Run::Fetch(go_forward(session, name, travel).await?),
    };
    Ok(Started::Rows(fields))
}

/// MOVE: passes over rows; gives how many.
pub(super) async fn move_cursor(session: &mut Session, name: &str, travel: Travel) -> Result<u64> {
    cursor_fields(session, name)?;
    if let Some((count, _)) = scrolled(session, name, travel, false).await? {
        return Ok(count as u64);
    }
    // MOVE 0 only tells whether the cursor stands on a row.
    if let (Travel::Relative(0), Some(passed)) = (travel, passed_of(session, name)) {
        return Ok((passed.rows > 0 && !passed.is_at_end).into());
    }
    let mut fetching = go_forward(session, name, travel).await?;
    while next_of_cursor(session, &mut fetching, usize::MAX).await?.is_some() {}
    Ok(fetching.given)
}

/// How many rows a SCROLL cursor passes on its way, and with `fetches` the rows; `None` for any other cursor.
async fn scrolled(session: &mut Session, name: &str, travel: Travel, fetches: bool) -> Result<Option<(usize, Kept)>> {
    let portal = session.portals.get_mut(name).ok_or_else(|| no_cursor(name))?;
    if portal.scroll.is_some() {
        portal.check_policies(&session.connection)?;
    }
    let Some(mut scroll) = portal.scroll.take() else { return Ok(None) };
    let (current, watch) = (portal.current.clone(), portal.policies.as_ref().map(|it| it.watch.clone()));
    let going = async {
        let mut fetching = Fetching::of_all(name, false);
        while let missing @ 1.. = scroll.position.rows_missing(travel) {
            let batch = next_rows(session, &mut fetching, missing).await?;
            scroll.keep(batch).await?;
        }
        let (passed, is_backward) = (scroll.position.go(travel), matches!(travel, Travel::Backward(_)));
        let row = scroll.current().await?;
        current.iter().for_each(|current| current.stand_on(row.as_ref()));
        let count = passed.len();
        let rows = if fetches { scroll.copy(passed, is_backward, &session.connection).await? } else { Kept::default() };
        Ok::<_, Error>((count, rows))
    };
    let passed = boxed(going).await;
    if let Some(portal) = session.portals.get_mut(name) {
        portal.failed |= passed.is_err();
        portal.scroll = Some(scroll);
        // It can return to rows that it has kept, so its scans never end.
        if passed.is_ok() {
            portal.policies = PolicyFetch::new(watch.as_ref(), &session.connection)?;
        }
    }
    passed.map(Some)
}

pub(super) fn close_cursor(session: &mut Session, name: &str) -> Result<()> {
    if session.portals.remove(name) { Ok(()) } else { Err(no_cursor(name)) }
}

/// The next rows, at most `rows_max` of them; the rest stays with the cursor.
pub(super) async fn next_of_cursor(
    session: &mut Session,
    fetching: &mut Fetching,
    rows_max: usize,
) -> Result<Option<Batch>> {
    let rows_max = rows_max.min(fetching.left);
    if rows_max == 0 {
        return Ok(None);
    }
    let batch = next_unchanged(session, fetching, rows_max).await?;
    if let Some(passed) = session.portals.get_mut(&fetching.cursor).and_then(|portal| portal.passed.as_mut()) {
        passed.add(batch.as_ref().map(|batch| batch.rows));
    }
    Ok(batch)
}

async fn next_unchanged(session: &mut Session, fetching: &mut Fetching, rows_max: usize) -> Result<Option<Batch>> {
    let Some(current) = session.portals.get(&fetching.cursor).and_then(|portal| portal.current.clone()) else {
        return next_rows(session, fetching, rows_max).await;
    };
    while let Some(batch) = next_rows(session, fetching, rows_max).await? {
        let read = batch.rows;
        let kept = boxed(without_changed_rows(&mut session.execution(), &current, batch)).await;
        if let Some(portal) = session.portals.get_mut(&fetching.cursor) {
            portal.failed |= kept.is_err();
        }
        let batch = kept?;
        fetching.left += read - batch.rows;
        fetching.given -= (read - batch.rows) as u64;
        if batch.rows > 0 {
            current.stand_on(Some(&batch));
            return Ok(Some(batch));
        }
    }
    current.stand_on(None);
    if let Some(portal) = session.portals.get_mut(&fetching.cursor).filter(|_| fetching.is_execute) {
        // It no longer counts as an open cursor.
        portal.current = None;
    }
    Ok(None)
}

async fn next_rows(session: &mut Session, fetching: &mut Fetching, rows_max: usize) -> Result<Option<Batch>> {
    let portal = session.portals.get_mut(&fetching.cursor).ok_or_else(|| no_cursor(&fetching.cursor))?;
    if let Some(hold) = &mut portal.hold
        && let Some(batch) = hold.ahead.pop().await?
    {
        let (first, rest) = split(batch, rows_max);
        rest.into_iter().for_each(|rest| hold.ahead.put_back(rest));
        return Ok(Some(fetching.count(first)));
    }
    if portal.suspended.is_some() {
        portal.check_policies(&session.connection)?;
    }
    session.state.context = portal.context.clone();
    let current = portal.current.clone();
    let (batch, run) = match portal.suspended.take() {
        Some(Run::Query(mut query)) => {
            query.executor.want(rows_max as u64);
            let next = next_recorded(&mut session.execution(), &mut query, current.as_ref()).await;
            let next = next
                .and_then(|batch| query.check_room(session.connection.core.shard.scratch().budget()).map(|()| batch));
            if let Some(portal) = session.portals.get_mut(&fetching.cursor) {
                portal.failed = next.is_err();
            }
            let Some(batch) = next? else { return Ok(None) };
            let (first, rest) = split(batch, rows_max);
            query.put_back(rest);
            (first, Run::Query(query))
        }
        Some(Run::Rows { mut batches, tag }) => {
            let next = batches.pop().await;
            portal.failed = next.is_err();
            let Some(batch) = next? else { return Ok(None) };
            let (first, rest) = split(batch, rows_max);
            rest.into_iter().for_each(|rest| batches.put_back(rest));
            (first, Run::Rows { batches, tag })
        }
        _ => return Ok(None),
    };
    if let Some(portal) = session.portals.get_mut(&fetching.cursor) {
        portal.suspended = Some(run);
    }
    Ok(Some(fetching.count(batch)))
}

/// Before the commit: reads the rows of a cursor WITH HOLD into a row store. A long result stays at its snapshot instead, if it can.
pub(super) async fn read_ahead(session: &mut Session, name: &str) -> Result<()> {
    let Some(mut hold) = session.portals.get_mut(name).and_then(|portal| portal.hold.take()) else { return Ok(()) };
    let (mut fetching, mut bytes) = (Fetching::of_all(name, false), 0);
    // The commit ends the local settings that policies may read.
    let policies = session.portals.get(name).and_then(|portal| portal.policies.as_ref());
    let reads_all = hold.sees_own_writes || policies.is_some_and(|it| !it.watch.reads.scans.is_empty());
    while bytes < READ_AHEAD_BYTES || reads_all {
        let Some(batch) = next_rows(session, &mut fetching, usize::MAX).await? else { break };
        bytes += batch.bytes();
        hold.ahead.push(batch).await?;
    }
    if let Some(portal) = session.portals.get_mut(name) {
        (portal.hold, portal.policies) = (Some(hold), None);
    }
    session.execution().apply_effects().await
}

fn passed_of(session: &Session, name: &str) -> Option<Passed> {
    session.portals.get(name)?.passed
}

/// Takes a cursor without SCROLL to the first row that a FETCH gives.
async fn go_forward(session: &mut Session, name: &str, travel: Travel) -> Result<Fetching> {
    let (skipped, left) = match (travel, passed_of(session, name)) {
        (Travel::Forward(count), _) => (0, count.map_or(usize::MAX, |count| count as usize)),
        (Travel::Relative(distance @ 1..), _) => (distance as usize - 1, 1),
        (Travel::Absolute(row @ 1..), Some(passed)) if row as u64 > passed.rows + u64::from(passed.is_at_end) => {
            ((row as u64 - passed.rows - 1) as usize, 1)
        }
        (Travel::Absolute(0), Some(Passed { rows: 0, is_at_end: false })) => (0, 0),
        (Travel::Relative(0), Some(passed)) if passed.rows == 0 || passed.is_at_end => (0, 0),
        _ => {
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
                .with_hint("Declare it with SCROLL option to enable backward scan."));
        }
    };
    let mut fetching = Fetching { left: skipped, ..Fetching::of_all(name, false) };
    while boxed(next_of_cursor(session, &mut fetching, usize::MAX)).await?.is_some() {}
    Ok(Fetching { left, given: 0, ..fetching })
}

fn no_cursor(name: &str) -> Error {
    Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}
