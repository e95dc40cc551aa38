//! Turns ids back into positions, for the physical planner. Only the columns that something reads are read or computed.

use super::{
    Planner, descend,
    estimate::Rows,
    substitution,
    tree::{Id, Operator, Plan, Scan},
};
use crate::{
    base::fiber,
    sql::{
        expr::{Aggregate, Expr},
        plan::{
            JoinKind,
            coordinated::{Lateral, Nesting},
            expressions::{calls_volatile, move_columns, of_aggregate, substitute, walk},
            logical::Logical,
        },
    },
};
use std::collections::BTreeSet;

/// Inputs of joins that get a projection to drop the columns which are no longer read. Each makes the plan deeper.
const NARROWED_MAX: usize = 64;

/// The plan with exactly these columns, and the rows that its operators were expected to have.
pub fn lower(plan: Plan, output: &[Id], planner: &Planner<'_>) -> (Logical, Rows) {
    let mut lowering = Lowering { planner, positions: vec![0; planner.types.len()], narrowed: 0 };
    let Lowered { plan, expected, .. } = lowering.exactly(plan, output);
    (plan, expected)
}

struct Lowered {
    plan: Logical,
    expected: Rows,
    /// The id of each column that comes out.
    ids: Vec<Id>,
}

impl Lowered {
    fn leaf(plan: Logical, ids: Vec<Id>, rows: f64) -> Lowered {
        Lowered { plan, expected: Rows { rows, inputs: Vec::new() }, ids }
    }

    /// An operator over it with the same columns.
    fn under(self, rows: f64, make: impl FnOnce(Box<Logical>) -> Logical) -> Lowered {
        let expected = Rows { rows, inputs: vec![self.expected] };
        Lowered { plan: make(Box::new(self.plan)), expected, ids: self.ids }
    }

    /// An operator over it and another plan, with the columns of both.
    fn beside(mut self, other: Lowered, rows: f64, make: impl FnOnce(Logical, Logical) -> Logical) -> Lowered {
        self.ids.extend(other.ids);
        let expected = Rows { rows, inputs: vec![self.expected, other.expected] };
        Lowered { plan: make(self.plan, other.plan), expected, ids: self.ids }
    }
}

struct Lowering<'a> {
    planner: &'a Planner<'a>,
    /// By id, the position in the input that was last looked at.
    positions: Vec<usize>,
    narrowed: usize,
}

/// Some columns and then those that expressions read, each once.
fn with_read<'e>(wanted: &[Id], expressions: impl IntoIterator<Item = &'e Expr>) -> Vec<Id> {
    fiber::charge(30 * wanted.len());
    let mut all = wanted.to_vec();
    for expr in expressions {
        walk(expr, &mut |part| {
            if let Expr::Column { position, .. } = part {
                all.push(*position);
            }
        });
    }
    let mut seen = BTreeSet::new();
    all.retain(|&id| seen.insert(id));
    all
}

/// The items whose ids are wanted, and those ids.
fn kept<T>(items: Vec<T>, ids: &[Id], wanted: &BTreeSet<Id>) -> (Vec<T>, Vec<Id>) {
    fiber::charge(20 * items.len());
    items.into_iter().zip(ids.iter().copied()).filter(|(_, id)| wanted.contains(id)).unzip()
}

/// For an operator that takes its columns in any order: this is that of the scans, which then need no projection.
fn ascending(mut ids: Vec<Id>) -> Vec<Id> {
    ids.sort_unstable();
    ids
}

fn set_of(ids: &[Id]) -> BTreeSet<Id> {
    ids.iter().copied().collect()
}

impl Lowering<'_> {
    /// Rewrites expressions for an input with these columns.
    fn place<'e>(&mut self, ids: &[Id], expressions: impl IntoIterator<Item = &'e mut Expr>) {
        ids.iter().enumerate().for_each(|(position, &id)| self.positions[id] = position);
        let position = |id: Id| {
            debug_assert_eq!(ids.get(self.positions[id]), Some(&id), "a column is read where it is not visible");
            self.positions[id]
        };
        expressions.into_iter().for_each(|expr| move_columns(expr, &position));
    }

    fn exactly(&mut self, plan: Plan, output: &[Id]) -> Lowered {
        let below = self.plan(plan, &with_read(output, []));
        self.picked(below, output)
    }

    fn picked(&mut self, below: Lowered, output: &[Id]) -> Lowered {
        if below.ids == output {
            return below;
        }
        let expressions = output.iter().map(|&id| self.planner.column(id)).collect();
        self.projected(below, expressions, output.to_vec())
    }

    /// A projection over a projection becomes one, and one that changes nothing goes.
    fn projected(&mut self, below: Lowered, mut expressions: Vec<Expr>, ids: Vec<Id>) -> Lowered {
        self.place(&below.ids, &mut expressions);
        let Lowered { plan, mut expected, .. } = below;
        let plan = match plan {
            // A volatile call stays where it is even if nothing above reads its value.
            Logical::Project { input, expressions: inner }
                if substitution::is_allowed(&expressions, |at| inner.get(at)) && !inner.iter().any(calls_volatile) =>
            {
                expressions.iter_mut().for_each(|expr| substitute(expr, &inner));
                expected = expected.inputs.pop().unwrap_or(expected);
                *input
            }
            plan => plan,
        };
        let is_in_place = |(at, expr): (usize, &Expr)| matches!(expr, Expr::Column { position, .. } if *position == at);
        if expressions.iter().enumerate().all(is_in_place) && expressions.len() == plan.width() {
            return Lowered { plan, expected, ids };
        }
        let rows = expected.rows;
        Lowered { plan, expected, ids }.under(rows, |input| Logical::Project { input, expressions })
    }

    /// The plan with at least the wanted columns, of which none is named twice.
    fn plan(&mut self, plan: Plan, wanted: &[Id]) -> Lowered {
        descend(|| self.operator(plan, wanted))
    }

    fn operator(&mut self, mut plan: Plan, wanted: &[Id]) -> Lowered {
        let (rows, ids) = (plan.rows, std::mem::take(&mut plan.ids));
        let mut inputs = plan.inputs.into_iter();
        let mut next = || inputs.next().unwrap_or_default();
        match plan.operator {
            Operator::Scan(scan) => self.scan(scan, ids, rows, wanted),
            Operator::Source(source) => leaf(*source, ids, rows, wanted),
            Operator::Filter(mut predicate) => {
                let below = self.plan(next(), &with_read(wanted, &predicate));
                self.place(&below.ids, &mut predicate);
                below.under(rows, |input| Logical::Filter { input, predicate })
            }
            Operator::Compute(expressions) => self.compute(next(), ids, expressions, wanted),
            Operator::Aggregate { groups, aggregates } => {
                self.aggregate(next(), ids, (groups, aggregates), rows, wanted)
            }
            Operator::Sort(mut keys) => {
                let below = self.exactly(next(), &with_read(wanted, keys.iter().map(|key| &key.expression)));
                self.place(&below.ids, keys.iter_mut().map(|key| &mut key.expression));
                below.under(rows, |input| Logical::Sort { input, keys })
            }
            Operator::Limit { limit, offset } => limited(self.plan(next(), wanted), limit, offset, rows),
            Operator::Barrier(owner) => {
                self.plan(next(), wanted).under(rows, |input| Logical::Barrier { input, owner })
            }
            Operator::Distinct => self.exactly(next(), &ids).under(rows, |input| Logical::Distinct { input }),
            Operator::Join { kind, mut condition } => {
                let (left, right) = self.sides(next(), next(), &ascending(with_read(wanted, &condition)));
                self.place(&[left.ids.as_slice(), right.ids.as_slice()].concat(), &mut condition);
                let shown = if matches!(kind, JoinKind::Semi | JoinKind::Anti) { left.ids.len() } else { usize::MAX };
                let mut joined = left.beside(right, rows, |left, right| left.joined(right, kind, condition));
                joined.ids.truncate(shown);
                joined
            }
            Operator::Lateral(lateral) => self.dependent_join((next(), next()), lateral, rows, wanted),
            Operator::Sequential(mut operation) => {
                let mut read = ascending(with_read(wanted, operation.expressions()));
                read.retain(|id| !ids.contains(id));
                let below = self.plan(next(), &read);
                self.place(&below.ids, operation.expressions_mut());
                let mut lowered = below.under(rows, |input| Logical::Sequential { input, operation });
                lowered.ids.extend(ids);
                lowered
            }
            Operator::Append { sources } => {
                let wanted = set_of(wanted);
                let each = sources.into_iter().map(|source| self.exactly(next(), &kept(source, &ids, &wanted).0));
                let (plans, expected): (Vec<_>, Vec<_>) = each.map(|input| (input.plan, input.expected)).unzip();
                let ids = ids.iter().copied().filter(|id| wanted.contains(id)).collect();
                Lowered { plan: Logical::Append { inputs: plans }, expected: Rows { rows, inputs: expected }, ids }
            }
            Operator::Recursive { nesting, sources } => {
                let (first, step) = (self.exactly(next(), &sources[0]), self.exactly(next(), &sources[1]));
                Lowered { ids, ..first.beside(step, rows, |first, step| first.nested(step, *nesting)) }
            }
        }
    }

    fn scan(&mut self, scan: Scan, ids: Vec<Id>, rows: f64, wanted: &[Id]) -> Lowered {
        let Scan { table, columns, mut filter, with_key } = scan;
        let (columns, ids) = if !with_key {
            kept(columns, &ids, &set_of(&with_read(wanted, &filter)))
        } else if table.has_computed_columns() {
            // A change reads whole rows, but must also reach those whose generated columns cannot be computed.
            let mut read = set_of(&with_read(wanted, &filter));
            read.extend(columns.iter().zip(&ids).filter(|(at, _)| !table.shows_computed(**at)).map(|(_, id)| *id));
            let (columns, mut own) = kept(columns, &ids, &read);
            own.extend(ids.last().copied());
            (columns, own)
        } else {
            (columns, ids)
        };
        self.place(&ids, &mut filter);
        let scan = Lowered::leaf(Logical::Scan { table, columns, filter, with_key }, ids, rows);
        // Columns that only the filter reads end where the rows are.
        if with_key || scan.ids.len() == wanted.len() { scan } else { self.picked(scan, wanted) }
    }

    fn compute(&mut self, input: Plan, ids: Vec<Id>, expressions: Vec<Expr>, wanted: &[Id]) -> Lowered {
        let (own, is_wanted) = (set_of(&ids), set_of(wanted));
        // A volatile function is called for its effects too.
        let is_computed = |(id, expr): &(Id, Expr)| is_wanted.contains(id) || calls_volatile(expr);
        let (ids, mut expressions): (Vec<Id>, Vec<Expr>) = ids.into_iter().zip(expressions).filter(is_computed).unzip();
        if ids.is_empty() {
            return self.plan(input, wanted);
        }
        let (asked, passed): (Vec<Id>, Vec<Id>) = wanted.iter().copied().partition(|id| own.contains(id));
        let below = self.plan(input, &with_read(&passed, &expressions));
        // Volatile functions are called in the order in which they were written.
        let is_free = asked == ids || !expressions.iter().any(calls_volatile);
        let output = if is_free { wanted.to_vec() } else { [passed.as_slice(), ids.as_slice()].concat() };
        fiber::charge(output.len() * ids.len());
        let value = |id: &Id| match ids.iter().position(|own| own == id) {
            Some(place) => std::mem::replace(&mut expressions[place], Expr::Row(Vec::new())),
            None => self.planner.column(*id),
        };
        let values = output.iter().map(value).collect();
        self.projected(below, values, output)
    }

    fn aggregate(
        &mut self,
        input: Plan,
        mut ids: Vec<Id>,
        (groups, aggregates): (Vec<Expr>, Vec<Aggregate>),
        rows: f64,
        wanted: &[Id],
    ) -> Lowered {
        let (aggregates, results) = kept(aggregates, &ids.split_off(groups.len()), &set_of(wanted));
        ids.extend(results);
        let read = with_read(&[], groups.iter().chain(aggregates.iter().flat_map(of_aggregate)));
        let below = self.plan(input, &ascending(read));
        let mut lowered = below.under(rows, |input| Logical::Aggregate { input, groups, aggregates });
        self.place(&lowered.ids, lowered.plan.expressions_mut());
        Lowered { ids, ..lowered }
    }

    fn dependent_join(
        &mut self,
        (outer, inner): (Plan, Plan),
        mut lateral: Lateral,
        rows: f64,
        wanted: &[Id],
    ) -> Lowered {
        let defined = inner.defined();
        let (of_inner, of_outer): (Vec<Id>, Vec<Id>) = wanted.iter().copied().partition(|id| defined.contains(id));
        let inner = self.narrow(inner, &ascending(of_inner));
        // The slots of any other dependent join may also be read by the plans of subqueries.
        if lateral.is_gate {
            let mut read = BTreeSet::new();
            inner.plan.walk(&mut |part| {
                if let Expr::Subplan { number, .. } = part {
                    read.insert(*number);
                }
            });
            let all = std::mem::take(&mut lateral.slots).into_iter().zip(std::mem::take(&mut lateral.keys));
            (lateral.slots, lateral.keys) =
                all.filter(|(slot, key)| read.contains(slot) || calls_volatile(key)).unzip();
        }
        let outer = self.narrow(outer, &ascending(with_read(&of_outer, &lateral.keys)));
        self.place(&outer.ids, &mut lateral.keys);
        outer.beside(inner, rows, |outer, inner| outer.nested(inner, Nesting::Lateral(lateral)))
    }

    /// The two inputs of a join, each with its part of the wanted columns.
    fn sides(&mut self, left: Plan, right: Plan, wanted: &[Id]) -> (Lowered, Lowered) {
        let defined = right.defined();
        let (of_right, of_left): (Vec<Id>, Vec<Id>) = wanted.iter().copied().partition(|id| defined.contains(id));
        (self.narrow(left, &of_left), self.narrow(right, &of_right))
    }

    fn narrow(&mut self, plan: Plan, wanted: &[Id]) -> Lowered {
        let lowered = self.plan(plan, wanted);
        if lowered.ids.len() == wanted.len() || self.narrowed == NARROWED_MAX {
            return lowered;
        }
        self.narrowed += 1;
        self.picked(lowered, wanted)
    }
}

fn leaf(source: Logical, ids: Vec<Id>, rows: f64, wanted: &[Id]) -> Lowered {
    let mut is_wanted = set_of(wanted);
    match source {
        Logical::Virtual { relation, past, declared, columns, types } => {
            let (columns, ids) = kept(columns, &ids, &is_wanted);
            Lowered::leaf(Logical::Virtual { relation, past, declared, columns, types }, ids, rows)
        }
        Logical::Values { rows: values, types } if wanted.len() < ids.len() => {
            // A volatile function is called for its effects too.
            let cells = values.iter().flat_map(|row| row.iter().zip(&ids));
            is_wanted.extend(cells.filter(|(value, _)| calls_volatile(value)).map(|(_, id)| *id));
            let values = values.into_iter().map(|row| kept(row, &ids, &is_wanted).0).collect();
            let (types, ids) = kept(types, &ids, &is_wanted);
            Lowered::leaf(Logical::Values { rows: values, types }, ids, rows)
        }
        source => Lowered::leaf(source, ids, rows),
    }
}

/// A limit goes below a projection that only picks columns, next to the scan that it shortens.
fn limited(below: Lowered, limit: Option<Expr>, offset: Option<Expr>, rows: f64) -> Lowered {
    let Lowered { plan, mut expected, ids } = below;
    let limit = |input| Logical::Limit { input, limit, offset };
    match plan {
        Logical::Project { input, expressions }
            if expressions.iter().all(|expr| matches!(expr, Expr::Column { .. })) =>
        {
            let expected = expected.inputs.pop().unwrap_or(expected);
            let limited = Lowered { plan: *input, expected, ids }.under(rows, limit);
            limited.under(rows, |input| Logical::Project { input, expressions })
        }
        plan => Lowered { plan, expected, ids }.under(rows, limit),
    }
}
