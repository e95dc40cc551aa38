//! General unnesting, after Neumann and Kemper: the dependent join of some outer values with a plan moves down through each
//! operator, until what is below does not read them and it becomes an ordinary join.
//!
//! The outer values, the *domain*, are a batch that arrives in a slot, each row with its number. Operators group, sort and join
//! by that number rather than by the values, so these may be NULL or of a type without equality. What becomes of a LIMIT is in
//! [`dependent_limit`], and of an aggregate in [`dependent_groups`].

use super::{
    Planner,
    correlated::row_by_row,
    correlation::Correlation,
    dependent_groups,
    dependent_limit::{self, First},
    descend,
    equality::equal,
    tree::{Id, Operator, Plan},
    unnest_lateral::is_no_table,
};
use crate::{
    base::types::{DataType, TypeKind},
    sql::{
        expr::Expr,
        plan::{
            Generator, JoinKind, SortKey,
            coordinated::Operation,
            expressions::{any, column},
            logical::Logical,
        },
    },
};

/// The type of an outer row's number.
pub const NUMBER: DataType = DataType::of(TypeKind::Int4);
/// Rows of a VALUES that reads outer values. Each gets a copy of the domain.
const VALUES_MAX: usize = 16;

/// The rows that a plan has for all rows of the domain.
pub struct Numbered {
    pub plan: Plan,
    /// The column that tells which outer row a row is for.
    pub number: Id,
    /// The columns with that row's values, by slot.
    pub keys: Vec<Id>,
    /// Whether the rows are in the order of `number`.
    pub is_sorted: bool,
}

impl Numbered {
    /// `number` as a sort key.
    pub fn key(&self) -> SortKey {
        SortKey { expression: column(self.number, NUMBER), descending: false, nulls_first: false }
    }

    /// Sorted by `number`. A sort is stable, so the rows for one outer row keep their order.
    pub fn sorted(self) -> Numbered {
        let sort = Operator::Sort(vec![self.key()]);
        Numbered { plan: self.plan.under(sort, Vec::new()), is_sorted: true, ..self }
    }

    /// The same, unless they are sorted already.
    pub fn in_order(self) -> Numbered {
        if self.is_sorted { self } else { self.sorted() }
    }

    /// Other rows, in any order, with the same `number` and `keys`.
    pub fn map(self, change: impl FnOnce(Plan) -> Plan) -> Numbered {
        Numbered { plan: change(self.plan), is_sorted: false, ..self }
    }
}

/// The condition that two rows are for the same outer row.
pub fn same_number(one: Id, other: Id) -> Expr {
    equal(column(one, NUMBER), column(other, NUMBER))
}

/// Unnests one plan. Its subqueries must name all slots that they read.
pub struct Unnesting<'a, 'k> {
    /// Those of the outer values. The first one gets the domain.
    pub slots: &'a [usize],
    pub types: &'a [DataType],
    /// The rows that the domain is expected to have.
    pub rows: usize,
    pub planner: &'a mut Planner<'k>,
}

impl Unnesting<'_, '_> {
    /// `None` if an operator cannot be unnested. With `needs_one`, it only matters whether an outer row has rows.
    pub fn whole(&mut self, plan: Plan, needs_one: bool) -> Option<Numbered> {
        self.push(plan, needs_one.then(First::one))
    }

    /// With `first`, only those rows of each outer row are needed.
    pub fn push(&mut self, plan: Plan, first: Option<First>) -> Option<Numbered> {
        if is_no_table(&plan) {
            return Some(self.domain());
        }
        // A join would not keep the order.
        if !self.is_read_in(&plan) && !is_ordered(&plan) {
            return Some(self.domain().map(|domain| domain.joined(plan, JoinKind::Inner, Vec::new())));
        }
        descend(move || match plan.operator {
            Operator::Scan(_) => self.scan(plan, first),
            Operator::Source(_) => self.values(plan),
            Operator::Limit { .. } => dependent_limit::limit(plan, self),
            Operator::Aggregate { .. } | Operator::Distinct => dependent_groups::groups(plan, self),
            Operator::Join { .. } => self.join(plan),
            Operator::Append { .. } => self.append(plan),
            Operator::Recursive { .. } => None,
            Operator::Filter(_)
            | Operator::Compute(_)
            | Operator::Sort(_)
            | Operator::Sequential(_)
            | Operator::Barrier(_)
            | Operator::Lateral(_) => self.passing(plan, first),
        })
    }

    /// One more scan of the domain.
    pub fn domain(&mut self) -> Numbered {
        let types: Vec<DataType> = [NUMBER].into_iter().chain(self.types.iter().copied()).collect();
        let ids = self.planner.new_ids(types.iter().copied());
        let rows = Expr::Subplan { number: self.slots[0], data_type: DataType::array_of(TypeKind::Record) };
        let source = Logical::Generate { generator: Generator::Domain { rows, expected: self.rows }, types };
        Numbered { number: ids[0], keys: ids[1..].to_vec(), plan: Plan::source(source, ids), is_sorted: true }
    }

    /// Gives rows their outer values again. The join is dropped later if nothing reads those.
    pub fn with_keys(&mut self, plan: Plan, number: Id) -> Numbered {
        let domain = self.domain();
        let plan = plan.joined(domain.plan, JoinKind::Left, vec![same_number(number, domain.number)]);
        Numbered { plan, number, keys: domain.keys, is_sorted: false }
    }

    pub fn is_read_by(&self, expr: &Expr) -> bool {
        reads_slots(expr, self.slots)
    }

    fn is_read_in(&self, plan: &Plan) -> bool {
        plan.expressions().any(|expr| self.is_read_by(expr))
    }

    /// Has expressions read the outer values from these columns.
    pub fn rebind<'e>(&self, expressions: impl IntoIterator<Item = &'e mut Expr>, keys: &[Id]) {
        let keys: Vec<Expr> = keys.iter().map(|&id| self.planner.column(id)).collect();
        expressions.into_iter().for_each(|expr| Correlation { slots: self.slots, keys: &keys }.rebind(expr));
    }

    fn scan(&mut self, mut plan: Plan, first: Option<First>) -> Option<Numbered> {
        if let Some(first) = first.filter(|first| first.is_in_index(&plan, self)) {
            return Some(first.looked_up(plan, self));
        }
        let Operator::Scan(scan) = &mut plan.operator else { return None };
        let mut condition: Vec<Expr> = scan.filter.extract_if(.., |part| self.is_read_by(part)).collect();
        let domain = self.domain();
        self.rebind(&mut condition, &domain.keys);
        Some(domain.map(|domain| domain.joined(plan, JoinKind::Inner, condition)))
    }

    fn values(&mut self, plan: Plan) -> Option<Numbered> {
        let Operator::Source(source) = plan.operator else { return None };
        let Logical::Values { rows, .. } = *source else { return None };
        let union = (rows.len() <= VALUES_MAX).then(|| row_by_row(rows, plan.ids, self.planner))?;
        self.append(union)
    }

    /// An operator that passes the columns of its first input on.
    fn passing(&mut self, mut plan: Plan, first: Option<First>) -> Option<Numbered> {
        let first = match &plan.operator {
            Operator::Compute(_) | Operator::Barrier(_) => first,
            Operator::Sort(keys) => first.and_then(|first| first.by(keys)),
            _ => None,
        };
        let mut rows = self.push(plan.take_input(0), first)?;
        match &mut plan.operator {
            Operator::Sort(keys) => {
                keys.insert(0, rows.key());
                rows.is_sorted = true;
            }
            Operator::Sequential(operation) => match &mut **operation {
                Operation::SetFunctions(_) => {}
                // Only the offsets of a frame can read slots, and they cannot be columns.
                Operation::Window(window) if !window.expressions().into_iter().any(|expr| self.is_read_by(expr)) => {
                    rows = rows.in_order();
                    window.partition.insert(0, rows.key());
                }
                Operation::Window(_) | Operation::TableSample(_) | Operation::RunCondition(_) => return None,
            },
            Operator::Lateral(lateral) => {
                for (&number, &data_type) in self.slots.iter().zip(self.types) {
                    let is_read = plan.inputs[1].expressions().any(|expr| reads_slots(expr, &[number]));
                    if is_read && !lateral.slots.contains(&number) {
                        lateral.slots.push(number);
                        lateral.keys.push(Expr::Subplan { number, data_type });
                    }
                }
                // It may yet become an ordinary join.
                rows.is_sorted = false;
            }
            _ => {}
        }
        self.rebind(plan.operator.expressions_mut(), &rows.keys);
        plan.inputs[0] = rows.plan;
        Some(Numbered { plan, ..rows })
    }

    fn join(&mut self, mut plan: Plan) -> Option<Numbered> {
        let (left, right) = (plan.take_input(0), plan.take_input(1));
        let Operator::Join { kind, mut condition } = plan.operator else { return None };
        if kind != JoinKind::Full && !self.is_read_in(&right) {
            let left = self.push(left, None)?;
            self.rebind(&mut condition, &left.keys);
            return Some(left.map(|left| left.joined(right, kind, condition)));
        }
        if kind == JoinKind::Inner && !self.is_read_in(&left) {
            let right = self.push(right, None)?;
            self.rebind(&mut condition, &right.keys);
            return Some(right.map(|right| left.joined(right, kind, condition)));
        }
        let (left, right) = (self.push(left, None)?, self.push(right, None)?);
        self.rebind(&mut condition, &left.keys);
        condition.push(same_number(left.number, right.number));
        let operands = vec![column(left.number, NUMBER), column(right.number, NUMBER)];
        let joined = left.map(|left| left.joined(right.plan, kind, condition));
        if kind != JoinKind::Full {
            return Some(joined);
        }
        let (number, either) = (self.planner.new_id(NUMBER), Expr::Coalesce { operands, data_type: NUMBER });
        Some(self.with_keys(joined.plan.computed(vec![number], vec![either]), number))
    }

    fn append(&mut self, mut plan: Plan) -> Option<Numbered> {
        let Operator::Append { sources } = &mut plan.operator else { return None };
        for (input, source) in plan.inputs.iter_mut().zip(sources) {
            let rows = self.push(std::mem::take(input), None)?;
            source.extend([rows.number].into_iter().chain(rows.keys));
            *input = rows.plan;
        }
        let (number, keys) = (self.planner.new_id(NUMBER), self.planner.new_ids(self.types.iter().copied()));
        plan.ids.push(number);
        plan.ids.extend(&keys);
        Some(Numbered { plan, number, keys, is_sorted: false })
    }
}

/// Whether an expression reads one of some slots.
pub fn reads_slots(expr: &Expr, slots: &[usize]) -> bool {
    any(expr, &|part| matches!(part, Expr::Subplan { number, .. } if slots.contains(number)))
}

/// Whether the rows come from an ORDER BY.
fn is_ordered(mut plan: &Plan) -> bool {
    while matches!(plan.operator, Operator::Filter(_) | Operator::Compute(_) | Operator::Limit { .. }) {
        plan = &plan.inputs[0];
    }
    matches!(plan.operator, Operator::Sort(_))
}
