//! Runs read programs (`sql/program/read.rs`) on the coordinator.
//!
//! A run suspends only for a row that is on another core, on the disk, or being committed. It has no effect on its transaction
//! until the caller records its [`Reads`], so it may stop at any point and leave the statement to the general plan. The
//! exception is a program that locks its row, which never stops.

mod keys;
mod lists;
mod neighbours;
mod pages;
mod probes;
mod range;
pub(super) mod scan;
mod steps;
pub(super) mod term;

pub(super) use {pages::Pages, range::SHORT_ENTRIES_MAX};

use super::{admission::followers::Followers, query::inner_plan::with_slots, read::key_batches::KeyBatches};
use crate::{
    base::{batch::Batch, boxed::boxed, ids::TabletId, limits::BATCH_BYTES, value::Value},
    catalog::{Catalog, Keyspace, Table},
    coordinator::state::replicas::ReplicaAccess,
    error::{Error, Result},
    rpc::Reread,
    shard::Shard,
    sql::{
        expr::Context,
        program::{
            Program, ReadProgram,
            read::{RangeRead, Source},
        },
        statement::Statement,
    },
    txn::ReadView,
};
use std::{rc::Rc, sync::Arc};

/// The most times that a page is read, each time with more entries.
const ATTEMPTS_MAX: usize = 4;

/// The read program of a statement.
#[inline]
pub(crate) fn of(statement: &Statement) -> Option<&ReadProgram> {
    if let Some(Program::Read(program)) = &statement.program { Some(program) } else { None }
}

/// Why a run has no rows.
pub(super) enum Stop {
    /// It cannot run in this way, or with these parameters.
    Declined,
    /// Too few of the entries that were read have passed the conditions.
    TooFew,
    /// The rows are too many or too long.
    TooLong,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error)
    }
}

type Flow<T> = std::result::Result<T, Stop>;

/// Where a run gets its rows.
pub(super) enum Mode<'a> {
    /// From the memory of this core, or not at all. Only for reads of single keys.
    Cached,
    Leaders,
    /// From the tablet that had the row of a point read at the snapshot, after another has refused it.
    Moved,
    /// A pipeline has read the row of the point read already.
    Ahead(Option<Vec<u8>>),
    Followers(Rc<Followers>),
    /// From a quorum of the replicas of a multi-leader table.
    Replicas(Box<ReplicaAccess>),
    /// The latest rows, if they are a snapshot (`kv/reads.rs`). One that is newer than the view may be used only alone.
    Latest {
        has_read: bool,
        has_newer: bool,
    },
    /// Together with other statements of a pipeline.
    Batches(&'a KeyBatches),
}

/// One run of a program.
pub(super) struct Run<'a> {
    pub shard: &'a Shard,
    pub catalog: &'a Catalog,
    pub parameters: &'a [Value],
    /// Needed if the program evaluates.
    pub context: Option<&'a Context>,
    /// The caller keeps its snapshot open.
    pub view: ReadView,
    pub mode: Mode<'a>,
    pub reads: Reads<'a>,
    /// If it reads one of several pages of a range.
    pub pages: Option<&'a Pages>,
}

/// What a run has read.
#[derive(Default)]
pub(super) struct Reads<'a>(Vec<(&'a Source, TabletId, Read)>);

enum Read {
    /// A row by its primary key. No other transaction can change one that this one has written.
    Row {
        key: Vec<u8>,
        is_own: bool,
    },
    /// One of the rows that a range is joined to.
    Partner(Vec<u8>),
    Scan,
    /// A scan with this key in this slot.
    Lookup(Box<(usize, Value)>),
}

impl<'a> Run<'a> {
    /// All rows of a program. A batch without rows may have any columns.
    pub async fn rows(&mut self, program: &'a ReadProgram) -> Flow<Batch> {
        if !program.may_prove_long() {
            return Ok(steps::chain(self, &program.chain, &[]).await?.batch);
        }
        for _ in 0..ATTEMPTS_MAX {
            match steps::chain(self, &program.chain, &[]).await {
                // A longer result goes out in several batches.
                Ok(rows) if !rows.is_partial && rows.batch.bytes() <= BATCH_BYTES => return Ok(rows.batch),
                Err(Stop::TooFew) if program.range().is_some_and(RangeRead::widen) => self.reads.0.clear(),
                // The general plan may never come to the row that has failed, and it searches for leaders.
                Err(Stop::Declined | Stop::Failed(_)) => return Err(Stop::Declined),
                _ => break,
            }
        }
        program.pause();
        Err(Stop::Declined)
    }

    /// The rows of one page, however few have passed the conditions, and whether the range may have more.
    pub async fn page(&mut self, program: &'a ReadProgram) -> Flow<(Batch, bool)> {
        steps::chain(self, &program.chain, &[]).await.map(|rows| (rows.batch, rows.is_partial))
    }

    /// The keyspace of the index that a source reads.
    #[inline]
    fn keyspace(&self, source: &Source) -> Result<&'a Keyspace> {
        let keyspace = self.catalog.keyspace(source.table.keyspace_of(source.index)).map(Arc::as_ref);
        keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))
    }

    /// Evaluates expressions in a fiber.
    async fn evaluate<T>(&self, work: impl FnOnce(&Context) -> Result<T>) -> Flow<T> {
        let context = self.context.ok_or(Stop::Declined)?;
        Ok(boxed(self.shard.env().run_preemptible(|| work(context))).await?)
    }
}

impl Reads<'_> {
    /// The rows that count as operations by key, for the detection of hot spots.
    #[inline]
    pub fn rows(&self) -> impl Iterator<Item = (&Table, &[u8])> {
        self.0.iter().filter_map(|(source, _, read)| match read {
            Read::Row { key, .. } => Some((&*source.table, &key[..])),
            Read::Partner(_) | Read::Scan | Read::Lookup(_) => None,
        })
    }

    /// Gives what a transaction has to remember. False if that takes a context and there is none.
    pub fn remember(self, context: Option<&Arc<Context>>, mut add: impl FnMut(TabletId, Reread)) -> bool {
        for (source, tablet, read) in self.0 {
            match (read, source.reread.as_ref().zip(context)) {
                (Read::Row { is_own: true, .. }, _) => {}
                (Read::Row { key, .. } | Read::Partner(key), None) => add(tablet, Reread::Key(key)),
                (Read::Lookup(lookup), Some((plan, context))) => {
                    let (slot, key) = *lookup;
                    let context = with_slots(context, &[(slot, Value::array(vec![key]))]);
                    add(tablet, Reread::Scans { plan: plan.clone(), context });
                }
                (_, Some((plan, context))) => {
                    add(tablet, Reread::Scans { plan: plan.clone(), context: context.clone() });
                }
                (Read::Scan | Read::Lookup(_), None) => return false,
            }
        }
        true
    }
}
