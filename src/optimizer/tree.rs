//! The plan as the rules see it: columns are named by id, not by position.
//!
//! In its expressions, `Expr::Column::position` holds an [`Id`]. An id means the same value wherever it is visible, so operators and
//! conditions move without being rewritten. The output of an operator is a set of columns; [`lower`](super::lower) decides which of
//! them are computed and in which order.

use super::descend;
use crate::{
    base::{fiber, ids::RoleId},
    catalog::Table,
    sql::{
        expr::{Aggregate, Expr},
        plan::{
            JoinKind, SortKey,
            coordinated::{Lateral, Nesting, Operation},
            expressions::{add_columns, of_aggregate, of_aggregate_mut, size},
            logical::{Logical, with_plan_stack},
        },
    },
};
use std::{collections::BTreeSet, sync::Arc};

/// Names a column within one plan.
pub type Id = usize;

/// An operator with its inputs.
#[derive(Clone, Debug)]
pub struct Plan {
    pub operator: Operator,
    pub inputs: Vec<Plan>,
    /// The columns that the operator itself puts out.
    pub ids: Vec<Id>,
    /// Expected rows, once an [`Estimator`](super::estimate::Estimator) has been here.
    pub rows: f64,
}

/// Unless it says otherwise, an operator passes the columns of its inputs on.
#[derive(Clone, Debug)]
pub enum Operator {
    Scan(Scan),
    /// Any other leaf.
    Source(Box<Logical>),
    Filter(Vec<Expr>),
    /// Adds a column for each expression.
    Compute(Vec<Expr>),
    /// Puts out only the groups, then the aggregates. A group that is a plain column may keep its id.
    Aggregate {
        groups: Vec<Expr>,
        aggregates: Vec<Aggregate>,
    },
    Sort(Vec<SortKey>),
    /// Without limit and offset it is a fence, which nothing moves across.
    Limit {
        limit: Option<Expr>,
        offset: Option<Expr>,
    },
    /// As [`Logical::Barrier`].
    Barrier(Option<RoleId>),
    /// Puts out only the columns that it compares, which keep their ids.
    Distinct,
    /// Never a right join. Semi and anti joins hide the columns of their right input.
    Join {
        kind: JoinKind,
        condition: Vec<Expr>,
    },
    /// Puts out only its own columns. `sources` has, for each input, the columns that fill them.
    Append {
        sources: Vec<Vec<Id>>,
    },
    /// A recursive query, with columns as in `Append`.
    Recursive {
        nesting: Box<Nesting>,
        sources: Vec<Vec<Id>>,
    },
    Sequential(Box<Operation>),
    Lateral(Lateral),
}

/// As [`Logical::Scan`]. Its ids ascend.
#[derive(Clone, Debug)]
pub struct Scan {
    pub table: Arc<Table>,
    pub columns: Vec<usize>,
    pub filter: Vec<Expr>,
    pub with_key: bool,
}

impl Operator {
    pub fn expressions(&self) -> Vec<&Expr> {
        match self {
            Operator::Scan(Scan { filter: list, .. })
            | Operator::Filter(list)
            | Operator::Compute(list)
            | Operator::Join { condition: list, .. }
            | Operator::Lateral(Lateral { keys: list, .. }) => list.iter().collect(),
            Operator::Source(source) => source.expressions(),
            Operator::Aggregate { groups, aggregates } => {
                groups.iter().chain(aggregates.iter().flat_map(of_aggregate)).collect()
            }
            Operator::Sort(keys) => keys.iter().map(|key| &key.expression).collect(),
            Operator::Limit { limit, offset } => limit.iter().chain(offset).collect(),
            Operator::Sequential(operation) => operation.expressions(),
            Operator::Barrier(_) | Operator::Distinct | Operator::Append { .. } | Operator::Recursive { .. } => {
                Vec::new()
            }
        }
    }

    /// The conditions of a scan, a filter or a join.
    pub fn conditions_mut(&mut self) -> &mut [Expr] {
        match self {
            Operator::Scan(Scan { filter: list, .. })
            | Operator::Filter(list)
            | Operator::Join { condition: list, .. } => list,
            _ => &mut [],
        }
    }

    pub fn expressions_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Operator::Scan(Scan { filter: list, .. })
            | Operator::Filter(list)
            | Operator::Compute(list)
            | Operator::Join { condition: list, .. }
            | Operator::Lateral(Lateral { keys: list, .. }) => list.iter_mut().collect(),
            Operator::Source(source) => source.expressions_mut(),
            Operator::Aggregate { groups, aggregates } => {
                groups.iter_mut().chain(aggregates.iter_mut().flat_map(of_aggregate_mut)).collect()
            }
            Operator::Sort(keys) => keys.iter_mut().map(|key| &mut key.expression).collect(),
            Operator::Limit { limit, offset } => limit.iter_mut().chain(offset).collect(),
            Operator::Sequential(operation) => operation.expressions_mut(),
            Operator::Barrier(_) | Operator::Distinct | Operator::Append { .. } | Operator::Recursive { .. } => {
                Vec::new()
            }
        }
    }
}

/// The union of no inputs: no rows and no columns.
impl Default for Plan {
    fn default() -> Plan {
        Plan::new(Operator::Append { sources: Vec::new() }, Vec::new(), Vec::new())
    }
}

impl Plan {
    pub fn new(operator: Operator, inputs: Vec<Plan>, ids: Vec<Id>) -> Plan {
        Plan { operator, inputs, ids, rows: 1.0 }
    }

    pub fn source(source: Logical, ids: Vec<Id>) -> Plan {
        Plan::new(Operator::Source(Box::new(source)), Vec::new(), ids)
    }

    /// An operator over this plan.
    pub fn under(self, operator: Operator, ids: Vec<Id>) -> Plan {
        Plan::new(operator, vec![self], ids)
    }

    pub fn filtered(self, predicate: Vec<Expr>) -> Plan {
        if predicate.is_empty() { self } else { self.under(Operator::Filter(predicate), Vec::new()) }
    }

    pub fn computed(self, ids: Vec<Id>, expressions: Vec<Expr>) -> Plan {
        if ids.is_empty() { self } else { self.under(Operator::Compute(expressions), ids) }
    }

    /// The first `limit` rows in the order of `keys`, or any so many without keys.
    pub fn first_rows(self, keys: Vec<SortKey>, limit: Expr) -> Plan {
        let sorted = if keys.is_empty() { self } else { self.under(Operator::Sort(keys), Vec::new()) };
        sorted.under(Operator::Limit { limit: Some(limit), offset: None }, Vec::new())
    }

    pub fn joined(self, right: Plan, kind: JoinKind, condition: Vec<Expr>) -> Plan {
        let (inputs, kind) =
            if kind == JoinKind::Right { (vec![right, self], JoinKind::Left) } else { (vec![self, right], kind) };
        Plan::new(Operator::Join { kind, condition }, inputs, Vec::new())
    }

    /// Takes an input out, and leaves an empty plan in its place.
    pub fn take_input(&mut self, place: usize) -> Plan {
        self.inputs.get_mut(place).map(std::mem::take).unwrap_or_default()
    }

    /// Replaces the plan by what `change` makes of it.
    pub fn replace(&mut self, change: impl FnOnce(Plan) -> Plan) {
        *self = change(std::mem::take(self));
    }

    /// A clone, with the stack that it needs. It has the same ids, so it must not become part of the same plan.
    pub fn duplicate(&self) -> Plan {
        with_plan_stack(|| self.clone())
    }

    /// Calls `visit` for every operator, after those below it.
    pub fn bottom_up(&mut self, visit: &mut dyn FnMut(&mut Plan)) {
        self.inputs.iter_mut().for_each(|input| descend(|| input.bottom_up(visit)));
        visit(self);
    }

    /// Calls `visit` for every operator, then for those that it has left below.
    pub fn top_down(&mut self, visit: &mut dyn FnMut(&mut Plan)) {
        visit(self);
        self.inputs.iter_mut().for_each(|input| descend(|| input.top_down(visit)));
    }

    /// This operator and those below it, in preorder.
    pub fn operators(&self) -> impl Iterator<Item = &Plan> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let plan = pending.pop()?;
            fiber::charge(50 + 20 * plan.ids.len());
            pending.extend(plan.inputs.iter().rev());
            Some(plan)
        })
    }

    /// The expressions of this operator and those below it.
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.operators().flat_map(|plan| plan.operator.expressions())
    }

    /// All columns that this operator or one below it makes, whether or not they come out.
    pub fn defined(&self) -> BTreeSet<Id> {
        self.operators().flat_map(|plan| &plan.ids).copied().collect()
    }

    /// Adds the columns that this operator itself reads.
    pub fn add_read(&self, read: &mut BTreeSet<Id>) {
        self.operator.expressions().into_iter().for_each(|expr| add_columns(expr, read));
        match &self.operator {
            Operator::Distinct => read.extend(&self.ids),
            Operator::Append { sources } | Operator::Recursive { sources, .. } => read.extend(sources.iter().flatten()),
            _ => {}
        }
    }

    /// The first operator that is no `Compute`.
    pub fn below_computes(&self) -> &Plan {
        let mut plan = self;
        while let Operator::Compute(_) = plan.operator {
            plan = &plan.inputs[0];
        }
        plan
    }

    /// Operators on the longest path to a leaf.
    pub fn depth(&self) -> usize {
        1 + self.inputs.iter().map(|input| descend(|| input.depth())).max().unwrap_or(0)
    }

    /// Operators, columns and expression nodes.
    pub fn size(&self) -> usize {
        self.operators().map(|plan| 1 + plan.ids.len()).chain(self.expressions().map(size)).sum()
    }
}
