//! Programs that read: rows by unique keys or short ranges of indexes, and steps that turn those rows into the result.
//!
//! Every step works on all rows at once, which are few. `coordinator/execution/program` runs them.

mod compile;
mod key_list;
mod one_row;
mod range;
mod unbounded;

pub use compile::term;
pub use compile::{NODES_MAX, distinct_columns, plain_query};
pub use key_list::KeyList;
pub use one_row::OneRow;
pub use range::{KeyBounds, RangeRead, Route};
pub(super) use unbounded::{first_rows, total};

use super::covered::Covered;
use super::{KeyFormat, Operand};
use crate::{
    base::{
        batch::{Batch, Column},
        ids::{IndexId, TabletId},
        row::{self, RowReader},
        types::DataType,
        value::Value,
    },
    catalog::{Catalog, Keyspace, Table},
    error::Result,
    sql::{
        expr::{Aggregate, Expr},
        plan::{JoinKind, Node, Scan, SortKey},
        statement::Statement,
    },
};
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::Relaxed},
};

/// How often a statement runs the general way after its rows have proved many. That bounds the work that is done twice.
const PAUSE_RUNS: u32 = 32;

/// A compiled query.
#[derive(Debug)]
pub struct ReadProgram {
    pub chain: Chain,
    /// It has expressions to evaluate, so it needs a context and fibers.
    pub evaluates: bool,
    /// A transaction remembers one of its reads as a scan, with the context.
    pub has_scans: bool,
    /// It is that of a [`PointRead`](crate::sql::plan::PointRead), which needs no snapshot and has no general plan.
    pub is_point: bool,
    /// It has no side effects, and reads neither subqueries nor multi-leader tables.
    pub is_plain: bool,
    /// It reads one row by its primary key, and one of its filters locks that row. It is not plain then.
    pub locks: bool,
    /// For FOR UPDATE by primary key: what the batch of a pipeline runs in its place.
    pub lock: Option<Arc<super::ChangeProgram>>,
    /// It reads a list of keys, a token or a union. That takes a snapshot, and may prove long.
    pub reads_lists: bool,
    /// The runs that are left to the general plan.
    pause: AtomicU32,
}

/// Rows of one table, and what is done with them.
#[derive(Debug)]
pub struct Chain {
    /// For a union, that of its first part.
    pub source: Source,
    pub access: Access,
    pub steps: Vec<Step>,
}

impl Chain {
    fn has_join(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Join(_)))
    }

    /// Whether one of its steps makes one row of several.
    pub fn groups_rows(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Distinct(_) | Step::Aggregate { .. }))
    }

    /// Whether one of its joins may repeat a row.
    fn repeats_rows(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Join(join) if join.has_several_partners))
    }

    /// Whether it reads only by primary keys that the enclosing join gives.
    fn reads_joined_keys(&self) -> bool {
        !self.has_join()
            && match &self.access {
                Access::Key(key) => self.source.index == IndexId::PRIMARY && key.inputs.iter().any(Input::is_joined),
                Access::Keys(list) => list.is_joined,
                Access::Union(parts) => parts.iter().all(Chain::reads_joined_keys),
                Access::Range(_) | Access::Token(_) => false,
            }
    }
}

/// The recursive term of a WITH query: what is done with the rows of its work table.
#[derive(Debug)]
pub struct Term {
    /// Of the work table.
    pub types: Vec<DataType>,
    pub steps: Vec<Step>,
    /// Present if a single row can take the steps without a batch.
    pub one_row: Option<OneRow>,
    /// One of its joins has an [`index_slot`](Join::index_slot).
    pub reads_index: bool,
}

/// The index that is read, and how its entries become rows.
#[derive(Clone, Debug)]
pub struct Source {
    pub table: Arc<Table>,
    pub index: IndexId,
    /// The stored columns to read, and for each its type and its value in rows that are older than it.
    pub positions: Vec<usize>,
    pub stored: Vec<(DataType, Value)>,
    /// The user key follows as a last column.
    pub with_key: bool,
    /// Present if the entries have all of these columns.
    pub covered: Option<Covered>,
    /// The expressions of [`Input::Computed`].
    pub computed: Vec<Expr>,
    /// The scan that a transaction remembers. `None` for a plain read by primary key, of which it remembers the key.
    pub reread: Option<Arc<Node>>,
}

/// Which entries are read.
#[derive(Debug)]
pub enum Access {
    Key(KeyRead),
    Range(Box<RangeRead>),
    Keys(Box<KeyList>),
    /// Those of a GIN index for this condition.
    Token(Box<Expr>),
    /// The rows of each part, of which there are some.
    Union(Vec<Chain>),
}

/// One entry of the primary key or of a unique index.
#[derive(Debug)]
pub struct KeyRead {
    format: KeyFormat,
    inputs: Vec<Input>,
}

/// Where the value of a key column comes from.
#[derive(Debug)]
enum Input {
    Given(Operand),
    Computed(usize),
    /// The key of the enclosing join, or this field of it.
    Joined(Option<usize>),
    /// Each value of a range's list in turn, which takes the place of that key.
    Listed,
}

/// The values of the inputs in one run.
#[derive(Clone, Copy)]
pub struct Arguments<'a> {
    pub parameters: &'a [Value],
    pub computed: &'a [Value],
    pub joined: &'a Value,
}

/// A change of the rows so far.
#[derive(Debug)]
pub enum Step {
    Filter(Expr),
    /// Keeps these columns, in this order. None is named twice.
    Pick(Vec<usize>),
    Project(Vec<Expr>),
    /// Each key with the position of its column.
    Sort(Vec<(usize, SortKey)>),
    Limit(Limit),
    Join(Box<Join>),
    /// With the types of the columns.
    Distinct(Vec<DataType>),
    Aggregate {
        groups: Vec<Expr>,
        aggregates: Vec<Aggregate>,
    },
}

/// LIMIT and OFFSET.
#[derive(Clone, Debug)]
pub struct Limit {
    count: Option<Operand>,
    offset: Option<Operand>,
}

/// A join that finds few partners for each row.
#[derive(Debug)]
pub struct Join {
    pub right: Chain,
    pub right_types: Vec<DataType>,
    /// The key that `right` reads, over the left row. Without one, there is one left row at most.
    pub lookup: Option<Expr>,
    /// Only in a recursive term: `right` is no read by primary key. It is read for one key at a time, and its scan has that key in
    /// this slot.
    pub index_slot: Option<usize>,
    /// A row may have more than one.
    pub has_several_partners: bool,
    /// An operand over the right row, which must equal one of some values over the left row. An array stands for its elements.
    pub among: Option<(Expr, Vec<Expr>)>,
    /// Inner, left, semi or anti.
    pub kind: JoinKind,
    pub keys: Vec<(Expr, Expr)>,
    pub residual: Option<Expr>,
}

impl Join {
    /// Whether there may be more than one left row.
    fn takes_several_rows(&self) -> bool {
        self.lookup.is_some() && compile::has_short_defaults(&self.right.source)
    }
}

impl ReadProgram {
    pub(super) fn of(statement: &Statement, catalog: &Catalog) -> Option<ReadProgram> {
        compile::program(statement, catalog)
    }

    pub(super) fn name(&self) -> &'static str {
        match (self.range().map(|range| range.limit.is_some()), self.chain.has_join()) {
            _ if self.locks => "lock by key",
            _ if matches!(self.chain.access, Access::Token(_)) => "read by token",
            _ if matches!(self.chain.access, Access::Union(_)) => "union",
            (None, false) if self.reads_lists => "read by keys",
            (None, true) if self.reads_lists => "join by keys",
            (None, true) => "join by key",
            (None, false) if self.chain.source.index == IndexId::PRIMARY => "read by key",
            (None, false) => "read by unique index",
            (Some(true), false) => "page",
            (Some(true), true) => "page with a join by key",
            (Some(false), false) => "short range",
            (Some(false), true) => "short range with a join by key",
        }
    }

    /// Whether each LIMIT and OFFSET is valid and lets some row through.
    pub fn has_valid_limits(&self, parameters: &[Value]) -> bool {
        !self.chain.steps.iter().any(|step| matches!(step, Step::Limit(limit) if limit.rows(parameters).is_none()))
    }

    /// Whether it may read too many rows for a program. If not, it gives one at most.
    #[inline]
    pub fn may_prove_long(&self) -> bool {
        self.reads_lists || self.range().is_some()
    }

    /// Whether it has proved long a short time ago.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.pause.load(Relaxed) > 0
    }

    /// Counts a run of the statement, and tells whether it is to use the program.
    pub fn is_due(&self) -> bool {
        self.range().into_iter().for_each(RangeRead::count_run);
        self.pause.try_update(Relaxed, Relaxed, |runs| runs.checked_sub(1)).is_err()
    }

    /// Notes that it has proved long.
    pub fn pause(&self) {
        self.pause.store(PAUSE_RUNS, Relaxed);
        self.range().into_iter().for_each(RangeRead::narrow);
    }

    /// Whether it reads a whole range that the planner does not expect to be short.
    pub(crate) fn is_doubtful(&self) -> bool {
        self.range().is_some_and(|range| !range.reads_few && range.limit.is_none())
    }

    /// The range that it begins with.
    #[inline]
    pub fn range(&self) -> Option<&RangeRead> {
        if let Access::Range(range) = &self.chain.access { Some(range) } else { None }
    }

    /// The key of a plain point read, if that takes no computing.
    #[inline]
    pub fn plain_key(&self) -> Option<&KeyRead> {
        let Access::Key(key) = &self.chain.access else { return None };
        (self.is_point && self.is_plain && self.chain.source.computed.is_empty()).then_some(key)
    }
}

impl Source {
    /// That of a scan, with nothing to compute or to remember.
    fn of(scan: &Scan) -> Option<Source> {
        let stored = scan.columns.iter().map(|position| {
            let column = scan.table.columns.get(*position)?;
            Some((column.data_type, column.missing_value().ok()?))
        });
        Some(Source {
            table: scan.table.clone(),
            index: scan.index,
            positions: scan.columns.clone(),
            stored: stored.collect::<Option<_>>()?,
            with_key: scan.with_key,
            covered: if scan.covered { Some(Covered::new(scan).ok()?) } else { None },
            computed: Vec::new(),
            reread: None,
        })
    }

    /// The same if several of its rows may be decoded at once.
    pub fn of_several(scan: &Scan) -> Option<Source> {
        Source::of(scan).filter(compile::has_short_defaults)
    }

    /// An empty batch with room for so many rows.
    #[inline]
    pub fn batch(&self, rows: usize) -> Batch {
        let columns = self.stored.iter().map(|(data_type, _)| Column::with_capacity(*data_type, rows));
        Batch { rows: 0, columns: columns.collect() }
    }

    /// Adds a stored row.
    #[inline]
    pub fn push(&self, row: &[u8], batch: &mut Batch) -> Result<()> {
        batch.rows += 1;
        row::decode_columns(row, &self.positions, &self.stored, &mut batch.columns)
    }

    /// The rows of entries that have all that is read: in a covering index, or as a stored row in place of their value.
    #[inline]
    pub fn decode_entries(&self, entries: &[(&[u8], &[u8])]) -> Result<Batch> {
        let mut batch = self.batch(entries.len());
        if let Some(covered) = &self.covered {
            entries.iter().try_for_each(|(key, value)| covered.push(key, value, &mut batch))?;
        } else {
            let rows = Vec::from_iter(entries.iter().map(|(_, row)| *row));
            batch.rows = rows.len();
            row::decode_rows(&rows, &self.positions, &self.stored, &mut batch.columns)?;
        }
        Ok(batch)
    }

    /// Replaces `values` by those of a stored row.
    pub fn decode(&self, row: &[u8], values: &mut Vec<Value>) -> Result<()> {
        let reader = RowReader::new(row)?;
        values.clear();
        for (position, (data_type, missing)) in self.positions.iter().zip(&self.stored) {
            values.push(reader.get(*position, *data_type)?.unwrap_or_else(|| missing.clone()));
        }
        Ok(())
    }
}

/// Whether two values of a pair of [`Join::keys`] make their rows partners.
#[inline]
pub fn keys_match(one: &Value, other: &Value, data_type: DataType) -> bool {
    !one.is_null() && !other.is_null() && one.compare_as(other, data_type).is_eq()
}

impl KeyRead {
    /// See [`KeyFormat::locate`].
    #[inline]
    pub fn locate(&self, arguments: Arguments<'_>, keyspace: &Keyspace) -> Option<(TabletId, Vec<u8>)> {
        self.format.locate(self.inputs.iter().map(|input| input.value(arguments)), keyspace)
    }
}

impl Input {
    fn is_joined(&self) -> bool {
        matches!(self, Input::Joined(_))
    }

    #[inline]
    fn value<'a>(&'a self, arguments: Arguments<'a>) -> &'a Value {
        match (self, arguments.joined) {
            (Input::Given(operand), _) => operand.value(arguments.parameters),
            (Input::Computed(number), _) => arguments.computed.get(*number).unwrap_or(&Value::Null),
            (Input::Joined(Some(field)), Value::Record(fields)) => fields.get(*field).unwrap_or(&Value::Null),
            (Input::Joined(_) | Input::Listed, key) => key,
        }
    }
}

impl<'a> Arguments<'a> {
    /// Those of a key that is neither computed nor joined.
    #[inline]
    pub fn of(parameters: &'a [Value]) -> Arguments<'a> {
        Arguments { parameters, computed: &[], joined: &Value::Null }
    }
}

impl Limit {
    /// The numbers of the rows that are wanted. `None` if that is none, or if a count is invalid.
    pub fn rows(&self, parameters: &[Value]) -> Option<std::ops::Range<usize>> {
        let number = |operand: &Option<Operand>, default| match operand.as_ref().map(|it| it.value(parameters)) {
            None | Some(Value::Null) => Some(default),
            Some(value) => usize::try_from(value.as_integer()?).ok(),
        };
        let start = number(&self.offset, 0)?;
        Some(start..start.saturating_add(number(&self.count, usize::MAX)?)).filter(|rows| !rows.is_empty())
    }
}
