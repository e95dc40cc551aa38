//! Runs the statements of a handle in SQL sessions that keep them prepared.

use super::{shape::Shape, statement::Statement};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::DatabaseId,
        sqlstate::SqlState,
    },
    catalog::StoredSetting,
    coordinator::{Coordinator, Field, Session, Started, Startup},
    env::{Env, TaskClass},
    error::{Error, Result},
    node::{Row, client::fetch_all},
    txn::stale_snapshot,
};
use std::{
    cell::RefCell,
    collections::BTreeSet,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

/// What the stored settings do not change. A wait for a lock is limited, as a call has no client that could cancel it.
const FIXED_SETTINGS: [(&str, &str); 4] =
    [("lock_timeout", "30s"), ("application_name", "shard-local"), ("distdb.read_from", "leader"), ("role", "none")];
/// Sessions that a handle keeps between its calls.
const IDLE_SESSIONS_MAX: usize = 64;
/// Statements that a session keeps prepared.
const STATEMENTS_MAX: usize = 64;

/// What a statement has returned or changed.
#[derive(Default)]
pub struct Outcome {
    pub rows: Vec<Row>,
    pub has_changed: bool,
}

/// The idle sessions of a handle. None is in a transaction.
#[derive(Default)]
pub struct Pool(RefCell<Vec<PooledSession>>);

impl Pool {
    /// A session in the table's database.
    pub fn take(&self, core: &Coordinator, shape: &Shape) -> Result<PooledSession> {
        while let Some(idle) = self.0.borrow_mut().pop() {
            if idle.database == shape.database && idle.settings == shape.settings && !idle.is_terminated() {
                return Ok(idle);
            }
        }
        let database = shape.catalog.databases().find(|database| database.id == shape.database);
        let session = core.open_session(Startup {
            user: "distdb".into(),
            database: database.map(|database| database.name.clone()).unwrap_or_default(),
            parameters: FIXED_SETTINGS.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            // A session without an address would get no stored settings.
            remote: "embedded".into(),
        })?;
        Ok(PooledSession {
            session: Box::new(session),
            database: shape.database,
            settings: shape.settings.clone(),
            prepared: BTreeSet::new(),
            catalog: 0,
        })
    }

    /// Keeps a session for a later call.
    pub fn give_back(&self, session: PooledSession) {
        let mut idle = self.0.borrow_mut();
        if idle.len() < IDLE_SESSIONS_MAX && session.session.transaction_status() == b'I' {
            idle.push(session);
        }
    }
}

/// A session whose statements are named by their texts.
pub struct PooledSession {
    session: Box<Session>,
    database: DatabaseId,
    /// The stored settings that it was opened with.
    settings: Vec<StoredSetting>,
    prepared: BTreeSet<String>,
    /// The version of the catalog that gave their parameters their types.
    catalog: u64,
}

impl PooledSession {
    fn is_terminated(&self) -> bool {
        let watcher = self.session.watcher();
        pin!(watcher.terminated()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Runs a statement. Outside a transaction block it commits.
    ///
    /// As an `async fn`, it would have each program that uses a handle compile the session. The session's futures nest deeper than
    /// the compiler allows by default.
    pub fn run<'a>(&'a mut self, shape: &'a Shape, statement: Statement) -> Boxed<'a, Result<Outcome>> {
        boxed(self.run_or_fail(shape, statement))
    }

    async fn run_or_fail(&mut self, shape: &Shape, statement: Statement) -> Result<Outcome> {
        if self.catalog != shape.catalog.version() || self.prepared.len() >= STATEMENTS_MAX {
            std::mem::take(&mut self.prepared).iter().for_each(|name| self.session.close_statement(name));
            self.catalog = shape.catalog.version();
        }
        let outcome = self.execute(statement).await;
        // They count as memory until they are taken.
        self.session.take_notices();
        let Err(error) = outcome else { return outcome };
        self.session.fail(&error).await;
        // The statement was made for a definition that has been replaced, so another one may succeed.
        let is_outdated = [SqlState::FEATURE_NOT_SUPPORTED, SqlState::DATATYPE_MISMATCH].contains(&error.state())
            && shape.shard.catalog().table(shape.table.id).is_none_or(|now| now.version != shape.table.version);
        Err(if is_outdated { stale_snapshot() } else { self.session.style().types.resolve_error(error) })
    }

    async fn execute(&mut self, Statement { text, types, values }: Statement) -> Result<Outcome> {
        let (session, mut outcome) = (&mut *self.session, Outcome::default());
        if !self.prepared.contains(&text) {
            Box::pin(session.prepare(&text, &text, &types)).await?;
            self.prepared.insert(text.clone());
        }
        session.bind("", &text, values).await?;
        session.expect_sync(true);
        match session.start_portal("").await? {
            Started::Command(tag) => outcome.has_changed = tag.rows.is_some_and(|rows| rows > 0),
            Started::Rows(fields) => {
                let (columns, mut rows) = (Arc::<[Field]>::from(&fields[..]), Vec::new());
                fetch_all(session, &fields, &mut rows).await?;
                outcome.rows = rows.into_iter().map(|values| Row { columns: columns.clone(), values }).collect();
            }
            _ => return Err(Error::internal("a shard-local statement has no result")),
        }
        session.end_batch().await.map(|()| outcome)
    }
}

/// Awaits work that may commit. If the caller drops the future, a task finishes the work: half a commit would keep its locks.
pub fn to_completion<F: Future + 'static>(env: &Env, work: F) -> ToCompletion<'_, F> {
    ToCompletion { env, work: Some(Box::pin(work)) }
}

/// See [`to_completion`].
pub struct ToCompletion<'a, F: Future + 'static> {
    env: &'a Env,
    work: Option<Pin<Box<F>>>,
}

impl<F: Future + 'static> Future for ToCompletion<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Some(work) = &mut self.work else { return Poll::Pending };
        let output = ready!(work.as_mut().poll(context));
        self.work = None;
        Poll::Ready(output)
    }
}

impl<F: Future + 'static> Drop for ToCompletion<'_, F> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            self.env.spawn(TaskClass::Query, async move { drop(work.await) }).detach();
        }
    }
}
