//! Operators that run on the coordinator, except for partitioned windows. Logical and physical plans share them.

use super::{Bound, JoinKind, Node, SortKey, estimate::Estimate, window::Window};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::expr::{
        Aggregate, Expr,
        function::Function,
        functions::routines::{called_routine, calls_routine},
    },
};
use std::sync::Arc;

/// Reads its input as one stream, and keeps the order of the rows. Output: the input's columns, then those that it adds.
#[derive(Clone, Debug)]
pub enum Operation {
    Window(Window),
    SetFunctions(SetFunctions),
    TableSample(TableSample),
    /// Only in physical plans. Stops reading after a row for which this is not true; it would not be for any later row.
    RunCondition(Expr),
}

/// Repeats each row for the results of set-returning functions. They advance together, and the shorter ones end in NULLs.
#[derive(Clone, Debug)]
pub struct SetFunctions {
    /// Each adds one column.
    pub calls: Vec<SetCall>,
    /// A last column counts the results of each input row from 1.
    pub has_ordinality: bool,
    /// A row without results comes out once with NULLs, as in a left join.
    pub keeps_empty: bool,
}

/// One call of a set-returning function.
#[derive(Clone, Debug)]
pub struct SetCall {
    pub function: SetFunction,
    pub arguments: Vec<Expr>,
    /// Of one result: a row type if the function has several columns.
    pub data_type: DataType,
}

/// What makes the results of a [`SetCall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetFunction {
    /// The only argument, once: an ordinary function in FROM.
    Single,
    /// A table function of the registry.
    Registered(Function),
}

/// TABLESAMPLE: keeps each row with some probability.
#[derive(Clone, Debug)]
pub struct TableSample {
    pub percent: Expr,
    /// With REPEATABLE, the seed and `identity` decide whether a row is kept.
    pub seed: Option<Expr>,
    pub identity: Vec<Expr>,
}

/// Sorts, and perhaps first aggregates, rows that come sorted by some keys. It puts out the results for one value of those keys as
/// soon as the next value begins, so a limit above it ends the reading early.
#[derive(Clone, Debug)]
pub struct Incremental {
    /// The order of the input. The rows of one group are equal in these keys.
    pub presorted: Vec<SortKey>,
    /// The groups and the calls, as in [`Node::Aggregate`].
    pub aggregation: Option<(Vec<Expr>, Vec<Aggregate>)>,
    /// The order of the output, over its columns. It begins with that of the input.
    pub keys: Vec<SortKey>,
    /// No more rows will be read, as in [`Node::TopN`]. More may come out.
    pub limit: Option<Expr>,
}

/// AS OF SYSTEM TIME: a plan of its own that reads one table, at that time's snapshot and by its partition map.
#[derive(Clone, Debug)]
pub struct PastScan {
    pub past: Arc<crate::catalog::past::PastTable>,
    pub plan: Arc<Node>,
    pub types: Vec<DataType>,
}

/// How an inner plan is run again and again for the rows of an outer one. It reads values of those rows from slots.
#[derive(Clone, Debug)]
pub enum Nesting {
    Lateral(Lateral),
    /// A recursive WITH query. The outer plan gives the first rows. The inner one runs with the latest rows in the slot, as an
    /// array of records, until it gives none.
    Recursive {
        slot: usize,
        is_distinct: bool,
    },
    /// Only in physical plans.
    Lookup(Lookup),
    /// Likewise.
    RuntimeFilter(RuntimeFilter),
}

/// A dependent join: the inner plan runs for each outer row. Output: outer columns, then inner columns.
#[derive(Clone, Debug)]
pub struct Lateral {
    pub slots: Vec<usize>,
    /// The value of each slot, over the outer row.
    pub keys: Vec<Expr>,
    /// An outer row without inner rows comes out with NULLs.
    pub is_left: bool,
    /// It only runs subqueries or items of one row before its inner plan starts (`sql/bind/gate.rs`). As a join it would lose
    /// that order. No condition above it reads its outer columns.
    pub is_gate: bool,
    pub batching: Batching,
}

/// Whether a dependent join serves many outer rows with one run.
#[derive(Clone, Debug)]
pub enum Batching {
    Never,
    /// In logical plans: the inner plan has no effects, and its subqueries name all slots that they read.
    Allowed,
    /// In logical plans: the inner plan takes the first rows of an index, and the join may give further rows of that scan too.
    FirstRows,
    /// In physical plans.
    Planned(Arc<Batched>),
}

/// The unnested form of a plan that reads outer values from slots: one run gives its rows for a batch of outer rows.
#[derive(Debug)]
pub struct Batched {
    /// Puts out the columns of that plan, then the number of the outer row. That of a dependent join is sorted by the number. A
    /// subquery has only its first column, and EXISTS none.
    pub plan: Arc<Node>,
    pub estimate: Estimate,
    /// Those of the outer values. The first gets the [`Batched::domain`] instead, and the others are not read.
    pub slots: Vec<usize>,
    /// Single runs cost less for fewer outer rows.
    pub rows_min: usize,
}

impl Batched {
    /// The values of some outer rows as an array of records, each with its number from 0 in front.
    pub fn domain(rows: impl Iterator<Item = Vec<Value>>) -> Value {
        let record =
            |(number, row): (i32, Vec<Value>)| Value::Record([Value::Int4(number)].into_iter().chain(row).collect());
        Value::array((0..).zip(rows).map(record).collect())
    }

    /// The number under which EXPLAIN ANALYZE finds what the batched plan of a subplan did.
    pub fn measured_as(subplan: usize) -> usize {
        usize::MAX - subplan
    }
}

/// An index lookup join. For each batch of outer rows, the inner plan reads the rows that have one of their keys, and the two
/// are joined by hash.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// Gets the values of `key` as an array.
    pub slot: usize,
    pub key: Expr,
    /// Inner, left, semi or anti.
    pub kind: JoinKind,
    /// As in [`Node::HashJoin`].
    pub keys: Vec<(Expr, Expr)>,
    pub residual: Option<Expr>,
    /// One more condition. With it the inner rows are sorted and searched, and not hashed.
    pub search: Option<Search>,
    /// The order of the outer rows, if it must be kept.
    pub order: Vec<SortKey>,
    /// Outer rows in the first batch: few where few are wanted. Later batches grow.
    pub first_rows: usize,
}

/// A condition of a join that gives each left row a list or a range of values.
#[derive(Clone, Debug)]
pub struct Search {
    /// Over the right row.
    pub operand: Expr,
    /// `In` or `Range`, over the left row.
    pub among: Bound,
}

/// Rows of a small side up to which their keys filter the large one.
pub const FILTER_ROWS_MAX: usize = 4096;

/// A hash join whose outer plan is its small side. The inner plan runs once, and drops the rows without one of the outer keys.
#[derive(Clone, Debug)]
pub struct RuntimeFilter {
    /// Gets the values of `key` as an array, or NULL if there are too many.
    pub slot: usize,
    pub key: Expr,
    /// Which side of the join the outer plan is. The rest is as in [`Node::HashJoin`].
    pub is_outer_left: bool,
    pub kind: JoinKind,
    pub keys: Vec<(Expr, Expr)>,
    pub residual: Option<Expr>,
}

impl Operation {
    /// The types of the columns that it adds.
    pub fn added_types(&self) -> Vec<DataType> {
        match self {
            Operation::Window(window) => window.calls.iter().map(|call| call.data_type).collect(),
            Operation::SetFunctions(functions) => functions.types(),
            Operation::TableSample(_) | Operation::RunCondition(_) => Vec::new(),
        }
    }

    /// Its expressions, all over the input.
    pub fn expressions(&self) -> Vec<&Expr> {
        match self {
            Operation::Window(window) => window.expressions(),
            Operation::SetFunctions(functions) => functions.calls.iter().flat_map(|call| &call.arguments).collect(),
            Operation::RunCondition(condition) => vec![condition],
            Operation::TableSample(TableSample { percent, seed, identity }) => {
                std::iter::once(percent).chain(seed).chain(identity).collect()
            }
        }
    }

    /// The same, to be changed.
    pub fn expressions_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Operation::Window(window) => window.expressions_mut(),
            Operation::SetFunctions(functions) => {
                functions.calls.iter_mut().flat_map(|call| &mut call.arguments).collect()
            }
            Operation::RunCondition(condition) => vec![condition],
            Operation::TableSample(TableSample { percent, seed, identity }) => {
                std::iter::once(percent).chain(seed).chain(identity).collect()
            }
        }
    }
}

impl SetFunctions {
    /// Whether one of them is a user's routine.
    pub fn has_routine(&self) -> bool {
        self.calls.iter().any(|call| matches!(call.function, SetFunction::Registered(it) if calls_routine(it)))
    }

    /// The oids of those routines.
    pub fn routines(&self) -> impl Iterator<Item = u32> {
        self.calls.iter().filter_map(|call| match call.function {
            SetFunction::Registered(function) => called_routine(function, &call.arguments),
            SetFunction::Single => None,
        })
    }

    /// Without ordinality, and without the rows that have no result.
    pub fn of(calls: Vec<SetCall>) -> SetFunctions {
        SetFunctions { calls, has_ordinality: false, keeps_empty: false }
    }

    /// The types of the columns that it adds.
    pub fn types(&self) -> Vec<DataType> {
        let ordinality = self.has_ordinality.then_some(DataType::of(TypeKind::Int8));
        self.calls.iter().map(|call| call.data_type).chain(ordinality).collect()
    }
}

impl Nesting {
    /// Of something that the outer and the inner plan each have, that of the left side first.
    pub fn sides<T>(&self, outer: T, inner: T) -> (T, T) {
        if matches!(self, Nesting::RuntimeFilter(filter) if !filter.is_outer_left) {
            (inner, outer)
        } else {
            (outer, inner)
        }
    }

    /// Whether the right side's columns follow the left side's in the output.
    pub fn has_right_columns(&self) -> bool {
        match self {
            Nesting::Lateral(_) => true,
            Nesting::Recursive { .. } => false,
            Nesting::Lookup(Lookup { kind, .. }) | Nesting::RuntimeFilter(RuntimeFilter { kind, .. }) => {
                !matches!(kind, JoinKind::Semi | JoinKind::Anti)
            }
        }
    }

    /// The slots that it fills.
    pub fn slots(&self) -> &[usize] {
        match self {
            Nesting::Lateral(lateral) => &lateral.slots,
            Nesting::Recursive { slot, .. }
            | Nesting::Lookup(Lookup { slot, .. })
            | Nesting::RuntimeFilter(RuntimeFilter { slot, .. }) => std::slice::from_ref(slot),
        }
    }
}
