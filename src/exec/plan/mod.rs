//! The physical plan: a tree of operators, cut at [`Node::Gather`] into fragments that run on the cores that hold rows.

pub mod bounds;
pub mod coordinated;
mod dml;
pub mod estimate;
pub mod exchange;
pub mod expressions;
pub mod first_rows;
pub mod logical;
pub mod recheck;
pub mod search;
pub mod statistics;
pub mod window;
pub mod write;

pub use dml::{ChangeFound, ConflictUpdate, Delete, Insert, OnConflict, PointRead, Update};

use super::expr::{Aggregate, Expr};
use crate::{
    base::{fiber, ids::IndexId, limits::BATCH_ROWS, types::DataType},
    catalog,
};
use coordinated::{Batched, Batching, Incremental, Lateral, Nesting, Operation};
use estimate::Estimate;
use std::sync::Arc;

/// A column that an operator or statement puts out.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub name: String,
    pub data_type: DataType,
    /// (table oid, column number from 1) when it is a plain column of a table.
    pub origin: Option<(u32, u16)>,
    /// Its domain, or array of a domain. Only a query that CREATE TABLE AS describes is sure to have it.
    pub domain: Option<u32>,
}

/// An operator with its inputs. Expressions name input columns by position.
#[derive(Clone, Debug)]
pub enum Node {
    /// Rows of a table on the core that runs it. Only inside a fragment.
    Scan(Scan),
    /// Runs `input` as a fragment on the cores that `targets` names and collects what they put out.
    Gather(Gather),
    /// Literal rows.
    Values {
        rows: Vec<Vec<Expr>>,
        types: Vec<DataType>,
    },
    /// A catalog relation (pg_class and the like), made by the coordinator from the catalog.
    Virtual {
        relation: String,
        columns: Vec<usize>,
        types: Vec<DataType>,
    },
    /// The rows that a table had at a past time. Only on the coordinator.
    Past(Box<coordinated::PastScan>),
    /// Rows that a set-returning function makes.
    Generate {
        generator: Generator,
        types: Vec<DataType>,
    },
    Filter {
        input: Box<Node>,
        predicate: Expr,
    },
    Project {
        input: Box<Node>,
        expressions: Vec<Expr>,
    },
    /// Output: group columns, then aggregates (their partial states in `Partial` mode).
    Aggregate {
        input: Box<Node>,
        mode: AggregateMode,
        groups: Vec<Expr>,
        aggregates: Vec<Aggregate>,
    },
    Sort {
        input: Box<Node>,
        keys: Vec<SortKey>,
    },
    /// The first `limit` rows of the sorted input (`limit` counts any OFFSET in); a constant or parameter expression.
    TopN {
        input: Box<Node>,
        keys: Vec<SortKey>,
        limit: Expr,
    },
    Limit {
        input: Box<Node>,
        limit: Option<Expr>,
        offset: Option<Expr>,
    },
    /// All columns form the key.
    Distinct {
        input: Box<Node>,
    },
    /// Equi-join; output: left columns, then right columns. The right side is built, the left probes.
    HashJoin {
        left: Box<Node>,
        right: Box<Node>,
        kind: JoinKind,
        keys: Vec<(Expr, Expr)>,
        residual: Option<Expr>,
    },
    /// Any condition; the right side is materialised.
    LoopJoin {
        left: Box<Node>,
        right: Box<Node>,
        kind: JoinKind,
        condition: Option<Expr>,
    },
    /// All rows of all inputs, one after the other.
    Append {
        inputs: Vec<Node>,
    },
    /// All rows of inputs that are each sorted by `keys`, in that order. Only on the coordinator.
    MergeAppend {
        inputs: Vec<Node>,
        keys: Vec<SortKey>,
    },
    /// ANALYZE's reading: all rows in, a [`Sample`](crate::sql::statistics::Sample) of them out.
    Sample {
        input: Box<Node>,
        seed: u64,
    },
    /// A sort or an aggregate whose input is sorted in part. Only on the coordinator.
    Incremental {
        input: Box<Node>,
        incremental: Box<Incremental>,
    },
    /// An operator over one stream of rows. Only a window whose partitions are whole there runs in a fragment.
    Sequential {
        input: Box<Node>,
        operation: Box<Operation>,
    },
    /// Runs `inner`, which is a whole plan of its own, again and again for the rows of `outer`.
    Nested {
        outer: Box<Node>,
        inner: Arc<Node>,
        nesting: Box<Nesting>,
    },
    /// Equi-join of inputs that are both sorted by their keys, as `order` says of the left one. Output as of `HashJoin`; that of an
    /// inner, left, semi or anti join is sorted by the keys too.
    MergeJoin {
        left: Box<Node>,
        right: Box<Node>,
        kind: JoinKind,
        keys: Vec<(Expr, Expr)>,
        order: Vec<SortKey>,
        residual: Option<Expr>,
    },
    /// This fragment's share of the rows of another stage. Only inside a fragment, and never sent.
    Exchange(Box<exchange::Exchange>),
    /// What takes the place of an `Exchange` in a fragment that runs.
    Receive(exchange::Receive),
    /// Only as the root of a fragment that runs.
    Port(Box<exchange::Port>),
}

/// A set-returning function over values that are the same for the whole statement.
#[derive(Clone, Debug)]
pub enum Generator {
    /// generate_series: one column from `start` on, as long as it is not past `stop`. All three have types that `+` and
    /// comparison take as they are.
    Series { start: Expr, stop: Expr, step: Expr },
    /// unnest: the elements of an array.
    Unnest(Expr),
    /// The records of an array, a column for each field: the rows of a materialized WITH query.
    Rows(Expr),
    /// The same for the rows that the last iteration of a recursive WITH query gave.
    WorkTable(Expr),
    /// The same for the outer rows of a [`Batched`] plan, of which so many are expected.
    Domain { rows: Expr, expected: usize },
}

/// Reads a table's rows through its primary key or an index.
#[derive(Clone, Debug)]
pub struct Scan {
    pub table: Arc<catalog::Table>,
    /// `IndexId::PRIMARY` reads the rows in key order; any other reads the index and then each row.
    pub index: IndexId,
    /// Restrictions on a prefix of the index's columns; empty reads all.
    pub bounds: Vec<Bound>,
    /// Stored columns to put out, as positions in `table.columns`, ascending, in this order.
    pub columns: Vec<usize>,
    /// Evaluated over the scan's output columns while reading.
    pub filter: Option<Expr>,
    /// Puts the encoded user key of each row out as one more bytea column at the end (UPDATE and DELETE need it).
    pub with_key: bool,
    /// Read backwards.
    pub reverse: bool,
    /// Put the rows of all partitions on the core out in the order of the index; otherwise partition by partition.
    pub ordered: bool,
    /// The keys of the index have all columns that are put out: the rows themselves are not read.
    pub covered: bool,
    /// Rows in the first batch: few where few are wanted. Later ones grow.
    pub first_rows: usize,
    /// Only so many rows are needed of each combination of values that the bounds give; more may come.
    pub rows_per_key: Option<Box<Expr>>,
}

impl Scan {
    /// The keyspace of the rows or index entries that it goes through.
    #[inline]
    pub fn keyspace(&self) -> crate::base::ids::KeyspaceId {
        self.table.keyspace_of(self.index)
    }

    /// Reads columns of all rows of a table.
    pub fn whole(table: Arc<catalog::Table>, columns: Vec<usize>, with_key: bool) -> Scan {
        Scan {
            table,
            index: IndexId::PRIMARY,
            bounds: Vec::new(),
            columns,
            filter: None,
            with_key,
            reverse: false,
            ordered: false,
            covered: false,
            first_rows: BATCH_ROWS,
            rows_per_key: None,
        }
    }
}

/// A restriction on one index column. Bounds stand in column order: any number of `Equal`, `In` and `Null`, then at most one other.
#[derive(Clone, Debug)]
pub enum Bound {
    /// Column = expression (constant for the statement: literals, parameters, stable functions).
    Equal(Expr),
    /// Column IN (…). An expression of an array type stands for its elements.
    /// Several such bounds with the same array of records stand for its rows: the n-th of them takes the n-th field.
    In(Vec<Expr>),
    /// Lower and upper limit, each with whether it is included.
    Range { low: Option<(Expr, bool)>, high: Option<(Expr, bool)> },
    /// The only bound of a GIN index: a condition over its key columns. The scan finds at least the rows that meet it, in no order.
    Search(Expr),
    /// Column IS NULL.
    Null,
    /// The keys within any of several lists of bounds, each on this column and the following ones. No key is read twice.
    Any(Vec<Vec<Bound>>),
    /// The same with one list for each record of an array. In `bounds`, an `Expr::Column` is a field of that record, or the
    /// element itself if that is no record.
    ForEach { records: Expr, bounds: Vec<Bound> },
    /// The only bound of a skip scan: any values in the first so many columns, and `bounds` on those behind them. The scan finds at
    /// least those rows, in the order of the index.
    Skip { columns: usize, bounds: Vec<Bound> },
}

/// Where a fragment runs.
#[derive(Clone, Debug)]
pub enum Targets {
    /// Every tablet that has a partition of the table.
    All,
    /// The tablet of the one row with these primary-key values.
    PartitionOf(Vec<Expr>),
    /// The tablets of the partitions that bounds allow.
    Matching(Arc<Pruning>),
    /// The partitions of a range table that bounds allow, one after the other, so that their rows need no merge.
    InOrder { pruning: Arc<Pruning>, reverse: bool },
    /// Every core of every node. The fragment reads only exchanges.
    Workers,
}

/// Bounds on the columns that decide where the rows or index entries of a scan are.
#[derive(Clone, Debug)]
pub struct Pruning {
    pub table: Arc<catalog::Table>,
    /// The primary key, or a global index.
    pub index: IndexId,
    /// One `Equal` or `In` for each of these columns. For the primary key of a range table, any bounds on a prefix of them.
    pub bounds: Vec<Bound>,
}

/// Brings the rows of fragments to one place.
#[derive(Clone, Debug)]
pub struct Gather {
    /// The fragment. Shared, because it is sent to every core at every run.
    pub input: Arc<Node>,
    pub targets: Targets,
    /// Each fragment's rows come sorted by these; the gather merges them and keeps the order.
    pub merge: Option<Vec<SortKey>>,
    /// Types of the columns that come out.
    pub types: Vec<DataType>,
    /// The fragments are expected to read few rows in all. Only the coordinator asks, so it is not sent to other nodes.
    pub reads_few: bool,
}

impl Gather {
    /// One that does not merge, and may read many rows.
    pub fn new(input: Arc<Node>, targets: Targets, types: Vec<DataType>) -> Gather {
        Gather { input, targets, merge: None, types, reads_few: false }
    }
}

/// How an aggregate node takes part in a distributed aggregation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AggregateMode {
    /// Rows in, results out.
    Single,
    /// Rows in, states out.
    Partial,
    /// States in, results out.
    Final,
}

/// One ORDER BY key.
#[derive(Clone, Debug)]
pub struct SortKey {
    pub expression: Expr,
    pub descending: bool,
    pub nulls_first: bool,
}

/// Join kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
    /// Left rows with a match.
    Semi,
    /// Left rows without a match.
    Anti,
}

/// A subquery that gives one value.
#[derive(Clone, Debug)]
pub struct Subplan {
    pub plan: Node,
    pub kind: SubplanKind,
    pub runs: SubplanRuns,
    /// Each run may give another value, whatever it is run with.
    pub is_volatile: bool,
    pub estimate: Estimate,
    /// Of one that runs for each row.
    pub batched: Option<Arc<Batched>>,
}

impl Subplan {
    /// The plans that may run for it.
    pub fn plans(&self) -> impl Iterator<Item = &Node> {
        std::iter::once(&self.plan).chain(self.batched.as_ref().map(|batched| &*batched.plan))
    }
}

/// When a subquery gets its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubplanRuns {
    /// Before the statement.
    Once,
    /// Once, when an expression first needs its value.
    WhenNeeded,
    /// Just before the subplan of this number, which contains it and runs when it is needed.
    Before(usize),
    /// It is a data-modifying WITH query. The write pipeline runs it as its rows are read.
    WhenRead,
    /// For each row around it, with the values of that row in its slots.
    PerRow,
    /// Never: it is a slot, which whoever runs the subquery fills.
    Slot,
    /// Never: a join tells what it would.
    Never,
}

/// How the rows of a subquery become one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubplanKind {
    /// The only column of the only row; NULL for no row, 21000 for more than one.
    Scalar,
    /// Whether there is a row.
    Exists,
    /// An array of the first column of all rows.
    Array,
    /// The records of a materialized WITH query: an array, or a temporary file if they are many.
    Rows,
    /// The value is a process id: whether there is such a session, after what it runs was cancelled.
    Cancel,
    /// The same, after the session was ended.
    Terminate,
}

impl Node {
    /// The plans it reads, left to right.
    pub fn inputs(&self) -> Vec<&Node> {
        match self {
            Node::Scan(_) | Node::Values { .. } | Node::Virtual { .. } | Node::Generate { .. } | Node::Receive(_) => {
                Vec::new()
            }
            Node::Past(_) => Vec::new(),
            Node::Exchange(exchange) => vec![&exchange.input],
            Node::Port(port) => match &**port {
                exchange::Port::Send { input, .. } => vec![input],
                exchange::Port::Fetch { .. } => Vec::new(),
            },
            Node::Gather(gather) => vec![&gather.input],
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::Aggregate { input, .. }
            | Node::Sort { input, .. }
            | Node::TopN { input, .. }
            | Node::Limit { input, .. }
            | Node::Distinct { input }
            | Node::Incremental { input, .. }
            | Node::Sequential { input, .. }
            | Node::Sample { input, .. } => vec![input],
            Node::Nested { outer, inner, .. } => vec![outer, inner],
            Node::HashJoin { left, right, .. }
            | Node::LoopJoin { left, right, .. }
            | Node::MergeJoin { left, right, .. } => vec![left, right],
            Node::Append { inputs } | Node::MergeAppend { inputs, .. } => inputs.iter().collect(),
        }
    }

    /// Its own expressions, without those of its inputs.
    pub fn expressions(&self) -> Vec<&Expr> {
        fn of_order(keys: &[SortKey]) -> impl Iterator<Item = &Expr> {
            keys.iter().map(|key| &key.expression)
        }
        fn of_groups<'p>(groups: &'p [Expr], calls: &'p [Aggregate]) -> Vec<&'p Expr> {
            calls.iter().flat_map(expressions::of_aggregate).chain(groups).collect()
        }
        fn of_join<'p>(keys: &'p [(Expr, Expr)], residual: Option<&'p Expr>) -> Vec<&'p Expr> {
            keys.iter().flat_map(|(left, right)| [left, right]).chain(residual).collect()
        }
        match self {
            Node::Scan(scan) => scan.bounds.iter().flat_map(Bound::values).chain(&scan.filter).collect(),
            Node::Gather(gather) => match &gather.targets {
                Targets::PartitionOf(key) => key.iter().collect(),
                Targets::Matching(pruning) | Targets::InOrder { pruning, .. } => {
                    pruning.bounds.iter().flat_map(Bound::values).collect()
                }
                Targets::All | Targets::Workers => Vec::new(),
            },
            Node::Values { rows, .. } => rows.iter().flatten().collect(),
            Node::Generate { generator, .. } => match generator {
                Generator::Series { start, stop, step } => vec![start, stop, step],
                Generator::Unnest(rows) | Generator::Rows(rows) | Generator::WorkTable(rows) => vec![rows],
                Generator::Domain { rows, .. } => vec![rows],
            },
            Node::Filter { predicate, .. } => vec![predicate],
            Node::Project { expressions, .. } => expressions.iter().collect(),
            Node::Aggregate { groups, aggregates, .. } => of_groups(groups, aggregates),
            Node::Sort { keys, .. } | Node::MergeAppend { keys, .. } => of_order(keys).collect(),
            Node::TopN { keys, limit, .. } => of_order(keys).chain([limit]).collect(),
            Node::Limit { limit, offset, .. } => limit.iter().chain(offset).collect(),
            Node::HashJoin { keys, residual, .. } | Node::MergeJoin { keys, residual, .. } => {
                of_join(keys, residual.as_ref())
            }
            Node::LoopJoin { condition, .. } => condition.iter().collect(),
            Node::Incremental { incremental, .. } => {
                let grouped = incremental.aggregation.iter().flat_map(|(groups, calls)| of_groups(groups, calls));
                grouped.chain(of_order(&incremental.keys)).collect()
            }
            Node::Sequential { operation, .. } => operation.expressions(),
            Node::Nested { nesting, .. } => match &**nesting {
                Nesting::Lateral(lateral) => lateral.keys.iter().collect(),
                Nesting::Lookup(join) => of_join(&join.keys, join.residual.as_ref()),
                Nesting::RuntimeFilter(join) => of_join(&join.keys, join.residual.as_ref()),
                Nesting::Recursive { .. } => Vec::new(),
            },
            Node::Exchange(exchange) => exchange.keys.iter().collect(),
            Node::Virtual { .. } | Node::Past(_) | Node::Distinct { .. } | Node::Append { .. } => Vec::new(),
            Node::Sample { .. } | Node::Receive(_) | Node::Port(_) => Vec::new(),
        }
    }

    /// It and all operators below it.
    pub fn operators(&self) -> impl Iterator<Item = &Node> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let node = pending.pop()?;
            pending.extend(node.inputs());
            Some(node)
        })
    }

    /// The plan that a dependent join may run in place of its second input.
    pub fn batched(&self) -> Option<&Node> {
        let Node::Nested { nesting, .. } = self else { return None };
        match &**nesting {
            Nesting::Lateral(Lateral { batching: Batching::Planned(batched), .. }) => Some(&batched.plan),
            _ => None,
        }
    }

    /// The inputs that run in the same executor, to be changed.
    fn owned_inputs_mut(&mut self) -> Vec<&mut Node> {
        match self {
            Node::Scan(_) | Node::Values { .. } | Node::Virtual { .. } | Node::Generate { .. } => Vec::new(),
            Node::Gather(_) | Node::Exchange(_) | Node::Receive(_) | Node::Port(_) | Node::Past(_) => Vec::new(),
            Node::Filter { input, .. }
            | Node::Project { input, .. }
            | Node::Aggregate { input, .. }
            | Node::Sort { input, .. }
            | Node::TopN { input, .. }
            | Node::Limit { input, .. }
            | Node::Distinct { input }
            | Node::Incremental { input, .. }
            | Node::Sequential { input, .. }
            | Node::Nested { outer: input, .. }
            | Node::Sample { input, .. } => vec![&mut **input],
            Node::HashJoin { left, right, .. }
            | Node::LoopJoin { left, right, .. }
            | Node::MergeJoin { left, right, .. } => vec![&mut **left, &mut **right],
            Node::Append { inputs } | Node::MergeAppend { inputs, .. } => inputs.iter_mut().collect(),
        }
    }
}

/// The table that a fragment reads: that of its first scan.
pub fn table_of(node: &Node) -> Option<&Arc<catalog::Table>> {
    first_scan(node).map(|scan| &scan.table)
}

/// The scan whose keyspace decides where a fragment runs.
pub fn first_scan(node: &Node) -> Option<&Scan> {
    match node {
        Node::Scan(scan) => Some(scan),
        _ => fiber::recurse(|| node.inputs().into_iter().find_map(first_scan)),
    }
}
