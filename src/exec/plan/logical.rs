//! The logical plan: what is to be computed, before it is decided where and how.
//!
//! The binder builds it naively (joins as written, filters where they were written). `optimize` names its
//! columns by id, reshapes it, and hands it in this form again to the step that makes the physical [`Node`](super::Node).

use super::{
    Generator, JoinKind, SortKey, SubplanKind, SubplanRuns,
    coordinated::{Nesting, Operation},
};
use crate::{
    base::{fiber, ids::RoleId, types::DataType},
    catalog::Table,
    sql::{
        expr::{Aggregate, Expr},
        plan::expressions::{data_type, of_aggregate, of_aggregate_mut, walk},
    },
};
use std::sync::Arc;

/// Stack for the derived, recursive `Clone` and `Drop` of a plan of the greatest depth with its expressions.
const WHOLE_PLAN_STACK_BYTES: usize = if cfg!(debug_assertions) { 12 << 20 } else { 3 << 20 };

/// Runs work that clones or drops whole plans, from within another recursion.
pub fn with_plan_stack<T>(work: impl FnOnce() -> T) -> T {
    fiber::with_stack(WHOLE_PLAN_STACK_BYTES, 2 * WHOLE_PLAN_STACK_BYTES, work)
}

/// An operator with its inputs. Expressions name input columns by position.
#[derive(Clone, Debug)]
pub enum Logical {
    /// Rows of a table: the columns at `columns` (positions in `table.columns`, ascending), and with `with_key` the
    /// encoded key behind them, for which all of `filter` holds.
    Scan {
        table: Arc<Table>,
        columns: Vec<usize>,
        filter: Vec<Expr>,
        with_key: bool,
    },
    /// A relation that the coordinator supplies: one made from the catalog, or a table as of a past time.
    Virtual {
        relation: String,
        past: Option<Arc<crate::catalog::past::PastTable>>,
        /// The names and types of all its visible columns, for the optimizer's estimates.
        declared: &'static [(&'static str, DataType)],
        columns: Vec<usize>,
        types: Vec<DataType>,
    },
    Values {
        rows: Vec<Vec<Expr>>,
        types: Vec<DataType>,
    },
    /// Rows that a set-returning function makes.
    Generate {
        generator: Generator,
        types: Vec<DataType>,
    },
    Filter {
        input: Box<Logical>,
        predicate: Vec<Expr>,
    },
    Project {
        input: Box<Logical>,
        expressions: Vec<Expr>,
    },
    Aggregate {
        input: Box<Logical>,
        groups: Vec<Expr>,
        aggregates: Vec<Aggregate>,
    },
    Sort {
        input: Box<Logical>,
        keys: Vec<SortKey>,
    },
    /// Without limit and offset it is a fence: see [`Logical::fenced`].
    Limit {
        input: Box<Logical>,
        limit: Option<Expr>,
        offset: Option<Expr>,
    },
    Distinct {
        input: Box<Logical>,
    },
    /// The rows of a table that its policies admit. Nothing above it may learn of the others (`optimize/barriers.rs`).
    Barrier {
        input: Box<Logical>,
        /// The owner of the view that reads the table, whose policies count in place of the user's.
        owner: Option<RoleId>,
    },
    /// Output: left columns, then right columns.
    Join {
        left: Box<Logical>,
        right: Box<Logical>,
        kind: JoinKind,
        condition: Vec<Expr>,
    },
    Append {
        inputs: Vec<Logical>,
    },
    /// Output: the input's columns, then those that the operation adds.
    Sequential {
        input: Box<Logical>,
        operation: Box<Operation>,
    },
    /// `inner` runs again and again, with values of `outer` in slots.
    Nested {
        outer: Box<Logical>,
        inner: Box<Logical>,
        nesting: Box<Nesting>,
    },
}

/// A bound subquery in an expression.
#[derive(Clone, Debug)]
pub struct BoundSubplan {
    pub plan: Logical,
    pub kind: SubplanKind,
    pub runs: SubplanRuns,
    pub is_volatile: bool,
}

impl Logical {
    /// One row without columns: what SELECT without FROM reads.
    pub fn one_row() -> Logical {
        Logical::Values { rows: vec![Vec::new()], types: Vec::new() }
    }

    /// What it reads from.
    pub fn inputs(&self) -> Vec<&Logical> {
        match self {
            Logical::Scan { .. } | Logical::Virtual { .. } | Logical::Values { .. } | Logical::Generate { .. } => {
                Vec::new()
            }
            Logical::Filter { input, .. }
            | Logical::Project { input, .. }
            | Logical::Aggregate { input, .. }
            | Logical::Sort { input, .. }
            | Logical::Limit { input, .. }
            | Logical::Sequential { input, .. }
            | Logical::Barrier { input, .. }
            | Logical::Distinct { input } => vec![input],
            Logical::Join { left, right, .. } | Logical::Nested { outer: left, inner: right, .. } => vec![left, right],
            Logical::Append { inputs } => inputs.iter().collect(),
        }
    }

    /// What it reads from, to be changed.
    pub fn inputs_mut(&mut self) -> Vec<&mut Logical> {
        match self {
            Logical::Scan { .. } | Logical::Virtual { .. } | Logical::Values { .. } | Logical::Generate { .. } => {
                Vec::new()
            }
            Logical::Filter { input, .. }
            | Logical::Project { input, .. }
            | Logical::Aggregate { input, .. }
            | Logical::Sort { input, .. }
            | Logical::Limit { input, .. }
            | Logical::Sequential { input, .. }
            | Logical::Barrier { input, .. }
            | Logical::Distinct { input } => vec![input],
            Logical::Join { left, right, .. } | Logical::Nested { outer: left, inner: right, .. } => vec![left, right],
            Logical::Append { inputs } => inputs.iter_mut().collect(),
        }
    }

    /// The expressions of this operator alone.
    pub fn expressions(&self) -> Vec<&Expr> {
        match self {
            Logical::Scan { filter: list, .. }
            | Logical::Filter { predicate: list, .. }
            | Logical::Project { expressions: list, .. }
            | Logical::Join { condition: list, .. } => list.iter().collect(),
            Logical::Values { rows, .. } => rows.iter().flatten().collect(),
            Logical::Aggregate { groups, aggregates, .. } => {
                groups.iter().chain(aggregates.iter().flat_map(of_aggregate)).collect()
            }
            Logical::Sort { keys, .. } => keys.iter().map(|key| &key.expression).collect(),
            Logical::Limit { limit, offset, .. } => limit.iter().chain(offset).collect(),
            Logical::Generate { generator, .. } => match generator {
                Generator::Series { start, stop, step } => vec![start, stop, step],
                Generator::Unnest(array) | Generator::Rows(array) | Generator::WorkTable(array) => vec![array],
                Generator::Domain { rows, .. } => vec![rows],
            },
            Logical::Sequential { operation, .. } => operation.expressions(),
            Logical::Nested { nesting, .. } => match &**nesting {
                Nesting::Lateral(lateral) => lateral.keys.iter().collect(),
                _ => Vec::new(),
            },
            Logical::Virtual { .. } | Logical::Distinct { .. } | Logical::Barrier { .. } | Logical::Append { .. } => {
                Vec::new()
            }
        }
    }

    /// The same, to be changed.
    pub fn expressions_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Logical::Scan { filter: list, .. }
            | Logical::Filter { predicate: list, .. }
            | Logical::Project { expressions: list, .. }
            | Logical::Join { condition: list, .. } => list.iter_mut().collect(),
            Logical::Values { rows, .. } => rows.iter_mut().flatten().collect(),
            Logical::Aggregate { groups, aggregates, .. } => {
                groups.iter_mut().chain(aggregates.iter_mut().flat_map(of_aggregate_mut)).collect()
            }
            Logical::Sort { keys, .. } => keys.iter_mut().map(|key| &mut key.expression).collect(),
            Logical::Limit { limit, offset, .. } => limit.iter_mut().chain(offset).collect(),
            Logical::Generate { generator, .. } => match generator {
                Generator::Series { start, stop, step } => vec![start, stop, step],
                Generator::Unnest(array) | Generator::Rows(array) | Generator::WorkTable(array) => vec![array],
                Generator::Domain { rows, .. } => vec![rows],
            },
            Logical::Sequential { operation, .. } => operation.expressions_mut(),
            Logical::Nested { nesting, .. } => match &mut **nesting {
                Nesting::Lateral(lateral) => lateral.keys.iter_mut().collect(),
                _ => Vec::new(),
            },
            Logical::Virtual { .. } | Logical::Distinct { .. } | Logical::Barrier { .. } | Logical::Append { .. } => {
                Vec::new()
            }
        }
    }

    /// This operator and those below in preorder, each with its level from 1.
    pub fn operators(&self) -> impl Iterator<Item = (&Logical, usize)> {
        let mut pending = vec![(self, 1)];
        std::iter::from_fn(move || {
            let (operator, level) = pending.pop()?;
            fiber::charge(50);
            pending.extend(operator.inputs().into_iter().rev().map(|input| (input, level + 1)));
            Some((operator, level))
        })
    }

    /// Calls `visit` for this operator and those below.
    pub fn each_operator(&self, visit: &mut dyn FnMut(&Logical)) {
        self.operators().for_each(|(operator, _)| visit(operator));
    }

    /// Operators on the longest path from this one to a leaf.
    pub fn depth(&self) -> usize {
        self.operators().map(|(_, level)| level).max().unwrap_or(1)
    }

    /// A clone, with the stack that it needs.
    pub fn copy(&self) -> Logical {
        with_plan_stack(|| self.clone())
    }

    /// Calls `visit` for every part of every expression of this operator and those below.
    pub fn walk(&self, visit: &mut dyn FnMut(&Expr)) {
        self.operators().flat_map(|(operator, _)| operator.expressions()).for_each(|expr| walk(expr, visit));
    }

    /// Whether a test holds for an expression of this operator or of one below.
    pub fn any_expression(&self, test: &dyn Fn(&Expr) -> bool) -> bool {
        self.operators().flat_map(|(operator, _)| operator.expressions()).any(test)
    }

    /// Whether it calls a user's set-returning routine.
    pub fn calls_set_routine(&self) -> bool {
        self.operators().any(|(operator, _)| {
            let Logical::Sequential { operation, .. } = operator else { return false };
            matches!(&**operation, Operation::SetFunctions(functions) if functions.has_routine())
        })
    }

    /// Whether it calls a user's set-returning routine for each row of something else.
    pub fn repeats_set_routine(&self) -> bool {
        let is_slot = |part: &Expr| matches!(part, Expr::Subplan { .. });
        self.operators().any(|(operator, _)| {
            let Logical::Sequential { input, operation } = operator else { return false };
            let is_alone = matches!(&**input, Logical::Values { rows, .. } if rows.len() == 1);
            matches!(&**operation, Operation::SetFunctions(functions) if functions.has_routine())
                && (!is_alone || operation.expressions().into_iter().any(|it| super::expressions::any(it, &is_slot)))
        })
    }

    /// Calls `visit`, from right to left, for the operators that make the columns which come out.
    fn column_sources(&self, mut visit: impl FnMut(&Logical)) {
        // Left sides that are still to come. A left-deep tree has one at a time, which needs no allocation.
        let (mut next, mut later) = (None, Vec::new());
        let mut plan = self;
        loop {
            fiber::charge(5);
            plan = match plan {
                Logical::Filter { input, .. }
                | Logical::Sort { input, .. }
                | Logical::Limit { input, .. }
                | Logical::Barrier { input, .. }
                | Logical::Distinct { input }
                | Logical::Join { left: input, kind: JoinKind::Semi | JoinKind::Anti, .. } => input,
                Logical::Nested { outer, nesting, .. } if !nesting.has_right_columns() => outer,
                Logical::Join { left, right, .. } | Logical::Nested { outer: left, inner: right, .. } => {
                    later.extend(next.replace(&**left));
                    right
                }
                Logical::Sequential { input, .. } => {
                    visit(plan);
                    input
                }
                Logical::Append { inputs } if !inputs.is_empty() => &inputs[0],
                source => {
                    visit(source);
                    let Some(left) = next.take().or_else(|| later.pop()) else { return };
                    left
                }
            };
        }
    }

    /// The types of the columns that come out.
    pub fn types(&self) -> Vec<DataType> {
        let mut reversed = Vec::new();
        self.column_sources(|source| {
            let types: Vec<DataType> = match source {
                Logical::Scan { table, columns, with_key, .. } => scan_types(table, columns, *with_key),
                Logical::Virtual { columns, types, .. } => {
                    columns.iter().filter_map(|&column| types.get(column).copied()).collect()
                }
                Logical::Values { types, .. } | Logical::Generate { types, .. } => types.clone(),
                Logical::Project { expressions, .. } => expressions.iter().map(data_type).collect(),
                Logical::Aggregate { groups, aggregates, .. } => {
                    groups.iter().map(data_type).chain(aggregates.iter().map(|call| call.data_type)).collect()
                }
                Logical::Sequential { operation, .. } => operation.added_types(),
                _ => Vec::new(),
            };
            fiber::charge(5 * types.len());
            reversed.extend(types.into_iter().rev());
        });
        reversed.reverse();
        reversed
    }

    /// How many columns come out.
    pub fn width(&self) -> usize {
        let mut width = 0;
        self.column_sources(|source| {
            width += match source {
                Logical::Scan { columns, with_key, .. } => columns.len() + usize::from(*with_key),
                Logical::Virtual { columns, .. } => columns.len(),
                Logical::Values { types, .. } | Logical::Generate { types, .. } => types.len(),
                Logical::Project { expressions, .. } => expressions.len(),
                Logical::Aggregate { groups, aggregates, .. } => groups.len() + aggregates.len(),
                Logical::Sequential { operation, .. } => operation.added_types().len(),
                _ => 0,
            };
        });
        width
    }

    /// The same rows behind an optimization fence: no condition moves into the plan, and no expression out of it.
    pub fn fenced(self) -> Logical {
        Logical::Limit { input: Box::new(self), limit: None, offset: None }
    }

    /// The scan whose rows a table's policies filter. Any other plan stands for itself.
    pub fn below_policies(&self) -> &Logical {
        let Logical::Barrier { input, .. } = self else { return self };
        let mut plan = &**input;
        while let Logical::Filter { input, .. } = plan {
            plan = input;
        }
        plan
    }

    /// The same, to be changed.
    pub fn below_policies_mut(&mut self) -> &mut Logical {
        let Logical::Barrier { input, .. } = self else { return self };
        let mut plan = &mut **input;
        while let Logical::Filter { input, .. } = plan {
            plan = input;
        }
        plan
    }

    /// The same rows with a condition on them.
    pub fn filtered(self, predicate: Vec<Expr>) -> Logical {
        if predicate.is_empty() { self } else { Logical::Filter { input: Box::new(self), predicate } }
    }

    /// These rows joined with others.
    pub fn joined(self, right: Logical, kind: JoinKind, condition: Vec<Expr>) -> Logical {
        Logical::Join { left: Box::new(self), right: Box::new(right), kind, condition }
    }

    /// The rows after an operation of the coordinator.
    pub fn sequential(self, operation: Operation) -> Logical {
        Logical::Sequential { input: Box::new(self), operation: Box::new(operation) }
    }

    /// These rows with a plan that runs for them.
    pub fn nested(self, inner: Logical, nesting: Nesting) -> Logical {
        Logical::Nested { outer: Box::new(self), inner: Box::new(inner), nesting: Box::new(nesting) }
    }

    /// The same rows with other columns.
    pub fn projected(self, expressions: Vec<Expr>) -> Logical {
        Logical::Project { input: Box::new(self), expressions }
    }
}

/// The types of a scan's output.
pub fn scan_types(table: &Table, columns: &[usize], with_key: bool) -> Vec<DataType> {
    let types = columns.iter().filter_map(|&position| table.columns.get(position)).map(|column| column.data_type);
    types.chain(with_key.then_some(DataType::of(crate::base::types::TypeKind::Bytea))).collect()
}
