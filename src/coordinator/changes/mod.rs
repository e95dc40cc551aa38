//! The ordered stream of committed changes, read from the versions that tablets store.
//!
//! A *round* reads all versions between the stream's position and a fresh timestamp, which each tablet closes by answering, and sorts
//! them by commit timestamp. The catalog's rows are among them, so each transaction is decoded with the definitions, publications and
//! partition map of its time, and only one catalog is in memory.
//!
//! | File | Mechanism |
//! |---|---|
//! | `source.rs` | reads versions and past rows from tablets, through failovers |
//! | `round.rs` | finds the storages and tablets of a round, and sorts their versions |
//! | `intake.rs` | ends a round earlier if the disk has no room to sort it |
//! | `reader.rs` | turns rounds into events |
//! | `transaction.rs` | decides which versions of a commit are changes, and what a new storage means |
//! | `replay.rs` | joins a commit's change journal with its versions, which gives the changes of its statements |
//! | `lineage.rs` | follows a table through the storages that it has had in one transaction |
//! | `published.rs` | applies actions and row filters, and orders the changes that no journal lists |
//! | `unique.rs` | tells whether such an update frees a unique value |
//! | `rewrite.rs` | compares the rows before and after a table was rewritten |
//! | `record.rs` | the sorted form of a change |
//!
//! It knows no slots: the caller keeps the horizon at or before the position.

pub(super) mod intake;
mod lineage;
mod published;
mod reader;
mod record;
mod replay;
mod rewrite;
mod round;
mod source;
mod transaction;
mod unique;

use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::DatabaseId,
        time::Timestamp,
        value::Value,
    },
    catalog::{
        Catalog, ReplicationMode, Table,
        publication::{self, Publication},
    },
    error::{Error, Result},
    shard::Shard,
};
use reader::Reader;
use source::Source;
use std::{rc::Rc, sync::Arc};

/// What a stream carries.
#[derive(Clone, Debug)]
pub enum Scope {
    /// [`Event::Row`] and [`Event::Truncate`] for what these publications have at the time of each commit.
    /// With `has_messages`, also the database's [`Event::Message`]s.
    Publications { database: DatabaseId, names: Vec<String>, has_messages: bool },
    /// [`Event::Stored`] for the catalog, sequence counters, clock samples, and the rows and index entries of all Raft tables.
    /// A storage that was filled while hidden comes whole in the transaction that gives it to a table.
    Everything,
}

impl Scope {
    fn is_everything(&self) -> bool {
        matches!(self, Scope::Everything)
    }

    fn has_messages(&self) -> bool {
        matches!(self, Scope::Publications { has_messages: true, .. })
    }

    fn sends_truncates(&self, catalog: &Catalog, table: &Table) -> bool {
        self.publications(catalog).iter().any(|it| it.actions.truncate && it.includes(catalog, table))
    }

    fn publications<'c>(&self, catalog: &'c Catalog) -> Vec<&'c Arc<Publication>> {
        let Scope::Publications { database, names, .. } = self else { return Vec::new() };
        names.iter().filter_map(|name| publication::named(catalog, *database, name)).collect()
    }

    fn includes(&self, catalog: &Catalog, table: &Table) -> bool {
        if !self.is_everything() {
            return self.publications(catalog).iter().any(|it| it.includes(catalog, table));
        }
        catalog.schema(table.schema).is_some()
            && catalog.keyspace(table.keyspace).is_some_and(|it| it.replication.mode == ReplicationMode::Raft)
    }
}

/// One step of a stream.
pub enum Event {
    /// A transaction with at least one change. The catalog is that after its commit.
    Begin {
        timestamp: Timestamp,
        catalog: Arc<Catalog>,
    },
    Truncate {
        tables: Vec<Arc<Table>>,
        cascade: bool,
        restart_identity: bool,
    },
    /// One that is not transactional stands between transactions, and its LSN is a position like that of a commit.
    Message {
        is_transactional: bool,
        lsn: Timestamp,
        prefix: String,
        content: Vec<u8>,
    },
    /// An insert has no old row, and a delete no new one. Values are by stored position, with NULL for dropped columns.
    Row {
        table: Arc<Table>,
        old: Option<Vec<Value>>,
        new: Option<Vec<Value>>,
    },
    /// A user key with its new value, or `None` if it is deleted. Keys ascend within a transaction.
    Stored {
        key: Vec<u8>,
        value: Option<Vec<u8>>,
    },
    Commit(Timestamp),
    /// All commits up to here are delivered. The next call starts a round at once, so the caller sets the pace.
    Closed(Timestamp),
}

/// The work towards the next event. It owns the reader, and so outlives a cancelled call.
type Step = Boxed<'static, Result<(Box<Reader>, Event)>>;

fn step(mut reader: Box<Reader>) -> Step {
    boxed(async move { reader.next().await.map(|event| (reader, event)) })
}

/// Whole transactions in the order of their commit timestamps.
pub struct ChangeStream {
    source: Rc<Source>,
    step: Result<Step>,
}

impl ChangeStream {
    /// Begins with the first commit after `after`. Fails with 72000 if the versions of that time are gone.
    pub fn open(shard: &Shard, scope: Scope, after: Timestamp) -> Boxed<'_, Result<ChangeStream>> {
        boxed(async move {
            let source = Rc::new(Source::new(shard));
            let catalog = Arc::new(source.catalog_at(after).await?);
            let reader = Reader::new(source.clone(), scope, catalog, after);
            Ok(ChangeStream { source, step: Ok(step(Box::new(reader))) })
        })
    }

    /// The next event. It waits for tablets that are unavailable, and dropping the future loses nothing. An error is final.
    pub fn next(&mut self) -> Boxed<'_, Result<Event>> {
        boxed(async move {
            let stepped = self.step.as_mut().map_err(|error| error.clone())?.await;
            let (reader, event) = stepped.inspect_err(|error| self.step = Err(error.clone()))?;
            self.step = Ok(step(reader));
            Ok(event)
        })
    }

    /// The error of the call that the stream is repeating, if it waits for a tablet.
    pub fn obstacle(&self) -> Option<Error> {
        self.source.obstacle()
    }
}
