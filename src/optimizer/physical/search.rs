//! Index lookup joins beyond equal columns of one scan: by a range or a list of values for each outer row, through an index on an
//! expression, in each input of a `UNION ALL`, and below groups or another join.
//!
//! The slot gets a record for each outer row, and each scan takes the fields that its index can use ([`for_each`]).
//!
//! [`for_each`]: crate::sql::optimize::for_each

use super::{
    Placed, aggregate, appended, gathered,
    join::equi_keys,
    lookup::{Choice, Join},
    project, scan,
};
use crate::{
    base::{
        ids::IndexId,
        limits::BATCH_ROWS,
        types::{DataType, TypeKind},
    },
    sql::{
        expr::{Comparison, Expr, function::Function},
        optimize::{
            access::{Wanted, access, plain_access},
            cost, descend,
            equality::equal,
            for_each::{Placeholders, as_key},
            key_value::{column_of, is_integer, key_value},
            logical,
            zoned_bounds::widened_column,
        },
        plan::{
            Bound, JoinKind, Node, Targets,
            coordinated::{Lookup, Search},
            expressions::{
                BOOL, columns_of, conjunction, free_slot, is_volatile, move_columns, needs_coordinator, substitute,
            },
            logical::Logical,
            statistics::{self, Statistics},
        },
    },
};
use std::collections::BTreeSet;

/// Conditions of a join that are offered to its indexes.
const CONDITIONS_MAX: usize = 32;
/// Operators of a side with groups or joins. It is planned once more, to learn what it costs without lookups.
const OPERATORS_MAX: usize = 16;

/// A lookup for so many rows of one side, if it costs less than reading the other side. Stopping early saves `saved` more.
pub fn choice(join: &Join<'_>, outer: usize, outer_rows: f64, saved: f64, known: &dyn Statistics) -> Option<Choice> {
    let (kind, side, width) = (join.kind_from(outer)?, join.sides[1 - outer], join.sides[outer].width());
    let source = below_projections(side);
    let is_derived = match source {
        // The order of inner joins has been weighed already.
        Logical::Join { .. } if kind == JoinKind::Inner => return None,
        Logical::Join { .. } | Logical::Aggregate { .. } | Logical::Filter { .. } => true,
        Logical::Scan { .. } | Logical::Append { .. } => false,
        _ => return None,
    };
    if is_derived && side.operators().nth(OPERATORS_MAX).is_some() {
        return None;
    }
    let (keys, mut rest) = equi_keys(join.condition_from(outer), width);
    let mut searches: Vec<Search> = rest.iter().filter_map(|part| search_of(part, width)).collect();
    let has_expressions = matches!(source, Logical::Scan { table, .. } if table.index_expressions().next().is_some());
    let converts = keys.iter().any(|(_, key)| widened_column(key).is_some());
    let is_by_keys = searches.is_empty() && !has_expressions && !converts && matches!(source, Logical::Scan { .. });
    if is_by_keys || !is_repeatable(side) {
        return None;
    }
    let of_key =
        |(value, operand): &(Expr, Expr)| Search { operand: operand.clone(), among: Bound::Equal(value.clone()) };
    let offered: Vec<Search> = keys.iter().map(of_key).chain(searches.iter().cloned()).take(CONDITIONS_MAX).collect();
    let slot = free_slot(side.operators().flat_map(|(operator, _)| operator.expressions()));
    let is_union = matches!(source, Logical::Append { .. });
    let mut inner =
        Inner { slot, outer_rows, is_union, known, fields: Vec::new(), cost: 0.0, whole_cost: 0.0, found: 0.0 };
    let plan = gathered(inner.plan(side, &offered)?, None);
    let pays = |whole_cost: f64| {
        if !keys.is_empty() {
            return cost::LOOKUP_MARGIN * inner.cost < cost::long_scan(whole_cost) + saved;
        }
        // A loop may share its pairs among the cores.
        let pairing = outer_rows * cost::PAIR_BESIDE_SCANS;
        let own = inner.cost + pairing * inner.found * known.cores() as f64;
        own < whole_cost + saved + pairing * join.side_rows[1 - outer]
    };
    if inner.fields.is_empty() || !pays(inner.whole_cost) {
        return None;
    }
    // Joins within the side may spare it the whole scan.
    let has_joins = is_derived && side.operators().any(|(operator, _)| matches!(operator, Logical::Join { .. }));
    if has_joins && whole_input(side, known).is_some_and(|whole| !pays(whole.estimate.cost)) {
        return None;
    }
    // A hash join has the equalities of any type, and checks the rest. Without keys it would try all pairs.
    searches.retain(|_| keys.iter().all(|(_, key)| is_sortable(key.data_type())));
    let search = take_search(searches, &mut rest, width);
    if keys.is_empty() && search.is_none() {
        return None;
    }
    let (key, residual, order, first_rows) = (Expr::Row(inner.fields), conjunction(rest), Vec::new(), BATCH_ROWS);
    let lookup = Lookup { slot, key, kind, keys, residual, search, order, first_rows };
    Some(Choice { outer, inner: plan, lookup, cost: inner.cost })
}

fn below_projections(mut plan: &Logical) -> &Logical {
    while let Logical::Project { input, .. } = plan {
        plan = input;
    }
    plan
}

/// Whether a plan gives the same rows each time it runs for a batch. Statements have no snapshot of a multi-leader table anyway.
pub(super) fn is_repeatable(plan: &Logical) -> bool {
    use Logical::{Aggregate, Append, Distinct, Filter, Project, Scan, Sort, Values};
    let is_plain = |operator: &Logical| {
        matches!(operator, Scan { .. } | Values { .. } | Filter { .. } | Project { .. } | Append { .. })
            || matches!(operator, Aggregate { .. } | Distinct { .. } | Logical::Join { .. } | Sort { .. })
    };
    plan.operators().all(|(operator, _)| is_plain(operator))
        && !plan.any_expression(&|expr| is_volatile(expr) || needs_coordinator(expr))
}

fn is_sortable(data_type: DataType) -> bool {
    !data_type.array && !data_type.kind.is_row() && data_type.kind != TypeKind::Jsonb
}

/// A condition as a search, if it compares the right row with the left one, which has `width` columns.
fn search_of(part: &Expr, width: usize) -> Option<Search> {
    let is_left = |expr: &Expr| columns_of(expr).last().is_none_or(|last| *last < width);
    let is_right = |expr: &Expr| columns_of(expr).first().is_some_and(|first| *first >= width);
    let (operand, among) = match part {
        Expr::Compare { operator, left, right } => {
            let (operand, value, operator) =
                if is_right(left) { (&**left, right, *operator) } else { (&**right, left, operator.mirrored()) };
            let end = |is_included| Some((Expr::clone(value), is_included));
            let (low, high) = match operator {
                Comparison::Greater | Comparison::GreaterOrEqual => (end(operator != Comparison::Greater), None),
                Comparison::Less | Comparison::LessOrEqual => (None, end(operator != Comparison::Less)),
                _ => return None,
            };
            (operand, Bound::Range { low, high })
        }
        Expr::InList { operand, list, negated: false } => (&**operand, Bound::In(list.clone())),
        Expr::Call {
            function: Function::Quantified { comparison: Comparison::Equal, all: false }, arguments, ..
        } => match &arguments[..] {
            [operand, array] => (operand, Bound::In(vec![array.clone()])),
            _ => return None,
        },
        _ => return None,
    };
    let is_usable = is_right(operand)
        && is_sortable(operand.data_type())
        && among.values().into_iter().all(is_left)
        && !is_volatile(part)
        && !needs_coordinator(part);
    let mut operand = is_usable.then(|| as_key(operand).clone())?;
    move_columns(&mut operand, &|position| position - width);
    Some(Search { operand, among })
}

/// The search that leaves the fewest pairs: a list, or else both ends of a range. Its conditions leave `rest`.
fn take_search(searches: Vec<Search>, rest: &mut Vec<Expr>, width: usize) -> Option<Search> {
    let is_opposite = |one: &Search, other: &Search| match (&one.among, &other.among) {
        (Bound::Range { low, .. }, Bound::Range { low: other_low, .. }) => {
            low.is_some() != other_low.is_some() && one.operand.is_same(&other.operand)
        }
        _ => false,
    };
    let opposite_of = |place: usize| searches.iter().position(|other| is_opposite(&searches[place], other));
    let first = (searches.iter().position(|search| matches!(search.among, Bound::In(_))))
        .or_else(|| (0..searches.len().min(CONDITIONS_MAX)).find(|place| opposite_of(*place).is_some()))
        .or((!searches.is_empty()).then_some(0))?;
    let (second, mut search) = (opposite_of(first), searches[first].clone());
    if let (Bound::Range { low, high }, Some(Bound::Range { low: other_low, high: other_high })) =
        (&mut search.among, second.map(|second| &searches[second].among))
    {
        (*low, *high) = (low.take().or_else(|| other_low.clone()), high.take().or_else(|| other_high.clone()));
    }
    let mut places = 0..;
    rest.retain(|part| {
        let place = search_of(part, width).and_then(|_| places.next());
        place.is_none() || (place != Some(first) && place != second)
    });
    Some(search)
}

/// The plan of the inner side while it is made.
struct Inner<'a> {
    slot: usize,
    outer_rows: f64,
    /// An input that no index serves is then read whole for each batch.
    is_union: bool,
    known: &'a dyn Statistics,
    /// Of the record in the slot, over the outer row.
    fields: Vec<Expr>,
    /// Of all lookups, and of reading the side once instead.
    cost: f64,
    whole_cost: f64,
    /// Rows that the lookup of one outer row finds.
    found: f64,
}

impl Inner<'_> {
    fn batches(&self) -> f64 {
        (self.outer_rows / BATCH_ROWS as f64).ceil()
    }

    /// A plan for at least those rows that meet the conditions for some record in the slot.
    fn plan(&mut self, side: &Logical, conditions: &[Search]) -> Option<Placed> {
        match side {
            Logical::Project { input, expressions } => {
                let mut below = conditions.to_vec();
                below.iter_mut().for_each(|condition| substitute(&mut condition.operand, expressions));
                Some(project(descend(|| self.plan(input, &below))?, expressions.clone()))
            }
            Logical::Append { inputs } if !inputs.is_empty() => {
                let each = inputs.iter().map(|input| descend(|| self.plan(input, conditions)));
                let inputs: Vec<Placed> = each.collect::<Option<_>>()?;
                let rows = inputs.iter().map(Placed::rows).sum();
                Some(appended(inputs, rows))
            }
            Logical::Scan { .. } if let Some(found) = self.through_index(side, conditions) => Some(found),
            _ if !self.is_union => descend(|| self.derived(side, conditions)),
            _ => {
                let whole = whole_input(side, self.known)?;
                self.cost += self.batches() * (cost::FRAGMENT + whole.estimate.cost + whole.rows() * cost::SENT);
                self.whole_cost += whole.estimate.cost;
                Some(whole)
            }
        }
    }

    /// The same for groups and joins, by the conditions that can be asked of one input.
    fn derived(&mut self, side: &Logical, conditions: &[Search]) -> Option<Placed> {
        match side {
            Logical::Filter { input, predicate } => {
                let (below, predicate) = (self.plan(input, conditions)?, conjunction(predicate.clone())?);
                let rows = below.rows();
                Some(below.over(rows, rows * cost::CHECK, |input| Node::Filter { input, predicate }))
            }
            Logical::Aggregate { input, groups, aggregates } => {
                // Only a condition on a group itself holds for all its rows or for none.
                let of_input = |condition: &Search| {
                    column_of(&condition.operand).filter(|position| *position < groups.len())?;
                    let mut condition = condition.clone();
                    substitute(&mut condition.operand, groups);
                    Some(condition)
                };
                let below = gathered(self.plan(input, &Vec::from_iter(conditions.iter().filter_map(of_input)))?, None);
                let rows = below.rows();
                Some(aggregate::of_rows(below, groups.clone(), aggregates.clone(), rows))
            }
            Logical::Join { left, right, kind, condition } => {
                let (sides, widths) = ([&**left, &**right], [0, left.width(), usize::MAX]);
                let mut join = Join { sides, kind: *kind, condition, rows: 1.0, side_rows: [1.0; 2] };
                let of_side = |side: usize| -> Vec<Search> {
                    let within = widths[side]..widths[side + 1];
                    let is_own = |it: &&Search| columns_of(&it.operand).iter().all(|at| within.contains(at));
                    let mut own: Vec<Search> = conditions.iter().filter(is_own).cloned().collect();
                    own.iter_mut().for_each(|it| move_columns(&mut it.operand, &|position| position - within.start));
                    own
                };
                let mut each = (0..2).filter(|&side| join.kind_from(side).is_some());
                let (outer, first) = each.find_map(|side| Some((side, self.plan(sides[side], &of_side(side))?)))?;
                // Not the single row for which a lookup is chosen at any cost.
                let rows = (self.outer_rows * self.found).max(2.0);
                join.side_rows = [rows; 2];
                let choice = join.starting_from(outer, rows, self.whole_cost, self.known)?;
                self.cost += choice.cost;
                let rows = first.rows();
                Some(choice.placed(first, rows))
            }
            _ => None,
        }
    }

    /// A scan by the conditions that one of its indexes serves; `None` if there are none.
    fn through_index(&mut self, side: &Logical, conditions: &[Search]) -> Option<Placed> {
        let Logical::Scan { table, columns, filter, with_key } = side else { return None };
        let (known, placeholders, mut values) = (self.known, Placeholders { first_slot: self.slot }, Vec::new());
        let mut offered = Vec::new();
        for condition in conditions {
            offered.extend(with_placeholders(condition, placeholders, &mut values));
        }
        // Of two limits on the same side the first becomes the bound, and that of the outer row is likely the closer one.
        offered.extend_from_slice(filter);
        let read: BTreeSet<usize> = (0..columns.len()).collect();
        let wanted = Wanted { read: (!with_key).then_some(&read), order: None };
        let mut way = plain_access(table, columns, offered, wanted, known);
        if !placeholders.are_in(&way.bounds) {
            return None;
        }
        way.filter.retain(|part| !placeholders.is_read_by(part));
        let records = Expr::Subplan { number: self.slot, data_type: DataType::array_of(TypeKind::Record) };
        let fields = &mut self.fields;
        placeholders.repeat(&mut way, table, &records, &mut |number| {
            fields.iter().position(|field| field.is_same(&values[number])).unwrap_or_else(|| {
                fields.push(values[number].clone());
                fields.len() - 1
            })
        });

        let (cores, batches) = (known.cores() as f64, self.batches());
        let seeks = if matches!(way.targets, Targets::All) { cores } else { 1.0 };
        // Where the ranges of a batch overlap, they are read once.
        let per_row = if way.index == IndexId::PRIMARY { cost::ROW } else { cost::ENTRY + cost::LOOKUP };
        let reading = (self.outer_rows * way.cost).min(batches * statistics::rows(known, table) * per_row);
        self.cost += batches * cores * cost::FRAGMENT + self.outer_rows * seeks * cost::SEEK + reading;
        self.whole_cost += access(table, columns, filter.clone(), Wanted::default(), known).cost;
        self.found += way.rows;
        Some(scan::through(table.clone(), columns.clone(), *with_key, way))
    }
}

/// The plan for all rows of an input of a union.
fn whole_input(input: &Logical, known: &dyn Statistics) -> Option<Placed> {
    if let Logical::Scan { table, columns, filter, with_key } = input {
        return Some(scan::placed(table.clone(), columns.clone(), filter.clone(), *with_key, known));
    }
    // The rules must not see a plan that has lost its barriers. A further union could come here again, twice for each level.
    let may_plan = input.operators().all(|(operator, _)| match operator {
        Logical::Scan { table, .. } => !table.row_security.is_enabled,
        other => !matches!(other, Logical::Append { .. }),
    });
    let optimized = may_plan.then(|| logical(input.copy(), known))?;
    Some(super::placed(optimized.plan, optimized.expected, known))
}

/// A condition over a scan, with a placeholder for each value of the outer row. Those are added to `values`.
fn with_placeholders(condition: &Search, placeholders: Placeholders, values: &mut Vec<Expr>) -> Option<Expr> {
    let operand = as_key(&condition.operand);
    let own = operand.data_type();
    if own.array || own.kind.is_row() || (column_of(operand).is_some() && !matches!(operand, Expr::Column { .. })) {
        return None;
    }
    let mut placeholder = |value: &Expr| {
        let (given, is_range) = (value.data_type(), matches!(condition.among, Bound::Range { .. }));
        let is_key = (is_integer(given) && is_integer(own)) || key_value(value, own, !is_range).is_some();
        values.push(is_key.then(|| value.clone())?);
        Some(placeholders.get(values.len() - 1, DataType { array: given.array, ..own }))
    };
    let operand = Box::new(operand.clone());
    Some(match &condition.among {
        Bound::Equal(value) => equal(*operand, placeholder(value)?),
        Bound::In(list) if matches!(&list[..], [array] if array.data_type().array) => {
            let function = Function::Quantified { comparison: Comparison::Equal, all: false };
            Expr::Call { function, arguments: vec![*operand, placeholder(&list[0])?], data_type: BOOL }
        }
        Bound::In(list) => {
            Expr::InList { operand, list: list.iter().map(placeholder).collect::<Option<_>>()?, negated: false }
        }
        Bound::Range { low: Some((value, is_included)), .. } => {
            let operator = if *is_included { Comparison::GreaterOrEqual } else { Comparison::Greater };
            Expr::Compare { operator, left: operand, right: Box::new(placeholder(value)?) }
        }
        Bound::Range { high: Some((value, is_included)), .. } => {
            let operator = if *is_included { Comparison::LessOrEqual } else { Comparison::Less };
            Expr::Compare { operator, left: operand, right: Box::new(placeholder(value)?) }
        }
        _ => return None,
    })
}
