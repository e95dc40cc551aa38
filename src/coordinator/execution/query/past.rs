//! `AS OF SYSTEM TIME`: fetches past catalogs for the binder, and scans tables at their snapshots.
//!
//! The past does not change, so these reads take no part in the transaction: they lock nothing and are never validated.

use super::{
    gather::{Place, Query},
    inner_plan::Parent,
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState},
    catalog::{Catalog, past::PastCatalog},
    coordinator::state::{connection::Connection, shared::Core},
    error::{Error, Result},
    kv::history,
    sql::{expr::Context, plan::coordinated::PastScan},
    txn::ReadView,
};
use std::{
    cell::{Cell, OnceCell},
    pin::Pin,
    rc::Rc,
    sync::Arc,
};

/// The different times of one statement. Each takes a whole catalog while the statement is planned.
const TIMES_MAX: usize = 8;

/// The past catalogs of one statement. The binder cannot wait, so it fails for a missing one and runs again.
#[derive(Default)]
pub struct PastCatalogs {
    fetched: Vec<Arc<PastCatalog>>,
    missing: Cell<Option<i64>>,
    /// What relative times count from, in all runs of the binder.
    pub now_micros: OnceCell<i64>,
}

impl PastCatalogs {
    /// The catalog at a time, if it has been fetched.
    pub fn get(&self, micros: i64) -> Result<Arc<PastCatalog>> {
        self.fetched.iter().find(|past| past.time.micros == micros).cloned().ok_or_else(|| {
            self.missing.set(Some(micros));
            Error::unsupported("AS OF SYSTEM TIME in this statement")
        })
    }

    /// The time that the binder has asked for in vain.
    pub fn take_missing(&self) -> Option<i64> {
        self.missing.take()
    }

    /// Adds the catalog at a time.
    pub async fn fetch(&mut self, connection: &Connection, micros: i64) -> Result<()> {
        if self.fetched.len() == TIMES_MAX {
            let message = format!("a statement can read as of at most {TIMES_MAX} different times");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Split the statement."));
        }
        let (past, _) = connection.cancel.race(Box::pin(history::open(connection.core.shard.kv(), micros))).await?;
        self.fetched.push(Arc::new(past));
        Ok(())
    }
}

/// The error for a statement that was described before its time was known, and has other result columns at that time.
pub fn other_columns() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "the result has other columns at that time than were described")
        .with_hint("Name the columns that have not changed, or write the time out as a timestamp.")
}

/// A scan of a past table, which starts when its first rows are needed.
pub struct PastFeed {
    scan: PastScan,
    query: Option<Query>,
}

impl PastFeed {
    pub fn new(scan: PastScan) -> PastFeed {
        PastFeed { scan, query: None }
    }

    /// The next rows. It is boxed because queries nest.
    pub fn next<'a>(
        &'a mut self,
        parent: &'a Parent,
        core: &'a Rc<Core>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Batch>>> + 'a>> {
        Box::pin(async move {
            let rows = match &mut self.query {
                Some(query) => query.next(core).await,
                empty => empty.insert(start(&self.scan, parent, core).await?).next(core).await,
            };
            if rows.as_ref().is_err_and(|error| error.state() != SqlState::QUERY_CANCELED) {
                // The node may not have been missed yet when the scan began.
                for keyspace in &self.scan.past.keyspaces {
                    history::check_reachable(core.shard.kv(), &self.scan.past.table, keyspace)?;
                }
            }
            rows
        })
    }
}

async fn start(scan: &PastScan, parent: &Parent, core: &Core) -> Result<Query> {
    let (past, topology) = (&scan.past, core.shard.router().topology());
    if past.time.is_open() {
        let error = Error::unsupported("AS OF SYSTEM TIME with an interval or a parameter in this statement");
        return Err(error.with_hint("Write the time out, such as '2026-03-01 14:30:00+00'."));
    }
    let snapshot = Rc::new(history::pin(core.shard.kv(), past.time).await?);
    for keyspace in &past.keyspaces {
        history::check_kept(&topology, past.time, &past.table, keyspace)?;
        history::check_reachable(core.shard.kv(), &past.table, keyspace)?;
    }
    if let Some(warning) = past.time.warning() {
        // A statement may scan many times as of one time.
        let mut warnings = parent.context.take_warnings();
        warnings.retain(|earlier| earlier.message() != warning.message());
        warnings.into_iter().chain([warning]).for_each(|warning| parent.context.warn(warning));
    }
    // Both the coordinator and the fragments route by the old partition map.
    let (mut catalog, mut context) = (Catalog::default(), Context::clone(&parent.fragment_context));
    past.keyspaces.iter().for_each(|keyspace| catalog.put_keyspace((**keyspace).clone()));
    context.new_keyspaces.clone_from(&past.keyspaces);
    let place = Place { catalog: &catalog, scratch: core.shard.scratch(), access: parent.access.clone() };
    let view = ReadView::of_past(past.time.snapshot);
    let mut query = Query::new(&scan.plan, Arc::new(context), view, Some(snapshot), place, None)?;
    (query.in_background, query.deadline) = (parent.in_background, parent.deadline);
    Ok(query)
}
