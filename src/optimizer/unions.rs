//! Ways for a condition with alternatives: `a = 5 OR b = 9`, and lists of rows, which are bound as `(a = 1 AND b = 2) OR …`.
//!
//! Each alternative gets its own cheapest way. Those through the same index become one scan ([`Bound::Any`]), which keeps the order of
//! the index. Scans of different indexes are appended, and each leaves out the rows of those before it, so no keys are remembered.

use super::{
    access::{Access, Prefix, Question, Wanted, Way},
    candidates::ARRAY_GUESS,
    cost,
    equality::equal,
    estimate,
    for_each::{Placeholders, as_key},
    key_value::is_constant,
    order::key_parts,
    zoned_bounds::widened_column,
};
use crate::{
    base::{fiber, ids::IndexId, limits::PLAN_COPIED_NODES_MAX, value::Value},
    sql::{
        expr::{Comparison, Expr, function::Function},
        plan::{
            Bound, Targets,
            expressions::{conjunction, conjuncts, free_slot, is_volatile, size},
        },
    },
};

/// Conjuncts of a filter that are tried.
const CONJUNCTS_MAX: usize = 4;
/// The other conjuncts help each alternative if they have at most so many nodes together.
const SHARED_NODES_MAX: usize = 128;
/// ORs within an alternative that may be multiplied out.
const EXPANSIONS_MAX: usize = 16;
/// Beyond so many alternatives, each first tries the index of the one before.
const SEARCHED_MAX: usize = 16;
/// Values in a list of times that become ranges.
const TIMES_MAX: usize = 1000;
/// Scans in one union.
const SCANS_MAX: usize = 16;

/// The cheapest of a way and those that the alternatives of a conjunct give.
pub(super) fn improved(question: &Question<'_>, mut best: Way) -> Way {
    let Question { table, filter, known, .. } = *question;
    if !filter.iter().any(has_alternatives) || known.prefers_keys(table) {
        return best;
    }
    let open = (0..filter.len()).filter(|conjunct| !best.whole.contains(conjunct));
    let open = open.filter(|&conjunct| has_alternatives(&filter[conjunct]) && !is_volatile(&filter[conjunct]));
    let (tried, mut union): (Vec<usize>, Option<(Vec<Access>, f64)>) = (open.take(CONJUNCTS_MAX).collect(), None);
    for conjunct in tried {
        let total_of = |way: &Way| way.total + cost_of_checking(way, conjunct, &filter[conjunct]);
        let cost_max = best.access.cost.max(total_of(&best));
        let split = Split::new(question, conjunct);
        let mut one_scan = split.by_records();
        if let Some(groups) = split.groups(cost_max) {
            if let [group] = &groups[..]
                && group[0].is_mergeable()
            {
                one_scan = Some(split.merged(question, conjunct, &split.shared, group));
            } else if let Some(scans) = split.scans(groups) {
                let cost = cost_of(question, &scans);
                if union.as_ref().is_none_or(|(_, least)| cost < *least) {
                    union = Some((scans, cost));
                }
            }
        }
        if let Some(way) = one_scan.filter(|way| total_of(way) < total_of(&best)) {
            best = way;
        }
    }
    let sorting = question.wanted.order.map_or(0.0, |order| cost::sort(question.kept, order.limit));
    if let Some((scans, cost)) = union.filter(|(_, cost)| cost + sorting < best.total) {
        (best.access.union, best.access.cost, best.access.in_order, best.total) = (scans, cost, None, cost + sorting);
    }
    best
}

fn has_alternatives(condition: &Expr) -> bool {
    match condition {
        _ if listed_times(condition).is_some() || among_times(condition).is_some() => true,
        Expr::Let { body, .. } => matches!(**body, Expr::Or(_)),
        // `(a, b) = (SELECT …)` is a list of one row.
        Expr::Call { function: Function::QuantifiedRows { comparison: Comparison::Equal, all: false }, .. } => true,
        _ => matches!(condition, Expr::Or(_) | Expr::Call { function: Function::AmongRows { negated: false }, .. }),
    }
}

/// The converted column of `day = ANY (timestamps)`, and the array.
fn among_times(condition: &Expr) -> Option<(&Expr, &Expr)> {
    let Expr::Call { function: Function::Quantified { comparison: Comparison::Equal, all: false }, arguments, .. } =
        condition
    else {
        return None;
    };
    let [operand, array] = &arguments[..] else { return None };
    widened_column(operand).map(|_| (operand, array))
}

/// The converted column of `day IN (timestamps)` and the values. Each value gives a range of keys, and not one key.
fn listed_times(condition: &Expr) -> Option<(&Expr, Vec<Expr>)> {
    let (operand, list) = match condition {
        Expr::InList { operand, list, negated: false } => {
            widened_column(operand).map(|_| (&**operand, list.clone()))?
        }
        _ => match among_times(condition)? {
            (operand, Expr::Array { elements, .. }) => (operand, elements.clone()),
            (operand, Expr::Literal { value: Value::Array(array), data_type }) if array.values.len() <= TIMES_MAX => {
                let element = |value: &Value| Expr::Literal { value: value.clone(), data_type: data_type.element() };
                (operand, array.values.iter().map(element).collect())
            }
            _ => return None,
        },
    };
    (list.len() <= TIMES_MAX && list.iter().all(|value| !value.data_type().array)).then_some((operand, list))
}

/// What a long list of alternatives adds to a way that tries them on each row. The way counts them as one condition.
fn cost_of_checking(way: &Way, conjunct: usize, condition: &Expr) -> f64 {
    let body = if let Expr::Let { body, .. } = condition { &**body } else { condition };
    match body {
        Expr::Or(list) if list.len() > SEARCHED_MAX && !way.whole.contains(&conjunct) => {
            way.found * (way.total / way.access.cost).min(1.0) * list.len() as f64 * cost::CHECK
        }
        _ => 0.0,
    }
}

/// The alternatives of a condition, from the last to the first; `None` if it has none.
fn alternatives(condition: &Expr) -> Option<Vec<Expr>> {
    match condition {
        Expr::Or(list) => Some(list.iter().rev().cloned().collect()),
        // `(lower(a), b) IN (…)` computes its operands once.
        Expr::Let { values, body } if matches!(**body, Expr::Or(_)) => {
            let largest = values.iter().map(size).max().unwrap_or(0);
            (largest <= SHARED_NODES_MAX && largest * size(body) <= PLAN_COPIED_NODES_MAX).then_some(())?;
            let mut list = alternatives(body)?;
            list.iter_mut().for_each(|alternative| alternative.replace_locals(values));
            Some(list)
        }
        _ => {
            let (operand, list) = listed_times(condition)?;
            Some(list.into_iter().rev().map(|value| equal(operand.clone(), value)).collect())
        }
    }
}

/// Of reading the scans and bringing their rows to the coordinator, less the fragments that any one scan has.
fn cost_of(question: &Question<'_>, scans: &[Access]) -> f64 {
    let cores = question.known.cores() as f64;
    let fragments = |scan: &Access| if matches!(scan.targets, Targets::All) { cores } else { 1.0 };
    let reading: f64 = scans.iter().map(|scan| scan.cost + scan.rows * cost::SENT).sum();
    reading + (scans.iter().map(fragments).sum::<f64>() - cores).max(0.0) * cost::FRAGMENT
}

/// One alternative with its cheapest way.
struct Arm {
    conditions: Vec<Expr>,
    /// For the shared conjuncts followed by `conditions`.
    way: Way,
}

impl Arm {
    fn is_mergeable(&self) -> bool {
        !matches!(self.way.access.bounds[..], [] | [Bound::Search(_) | Bound::Skip { .. }])
    }

    /// Whether its bounds say all that it says.
    fn is_exact(&self, shared: usize) -> bool {
        (shared..shared + self.conditions.len()).all(|conjunct| self.way.whole.contains(&conjunct))
    }
}

/// A filter, seen as one conjunct with alternatives and the others.
struct Split<'q, 'a> {
    question: &'q Question<'a>,
    conjunct: usize,
    /// The others that may bound the way of each alternative.
    shared: Vec<usize>,
}

impl<'q, 'a> Split<'q, 'a> {
    fn new(question: &'q Question<'a>, conjunct: usize) -> Split<'q, 'a> {
        let mut room = SHARED_NODES_MAX;
        let fits = |other: &usize| room.checked_sub(size(&question.filter[*other])).map(|left| room = left).is_some();
        let shared = (0..question.filter.len()).filter(|other| *other != conjunct).filter(fits).collect();
        Split { question, conjunct, shared }
    }

    /// The shared conjuncts and some conditions.
    fn with_shared(&self, conditions: &[Expr]) -> Vec<Expr> {
        self.shared.iter().map(|&other| &self.question.filter[other]).chain(conditions).cloned().collect()
    }

    /// The question for another filter, in any order.
    fn asking<'f>(&self, filter: &'f [Expr]) -> Question<'f>
    where
        'a: 'f,
    {
        let Question { table, columns, wanted, known, all, kept, .. } = *self.question;
        Question { table, columns, filter, wanted: Wanted { read: wanted.read, order: None }, known, all, kept }
    }

    /// The alternatives by the scan that reads them; `None` if they cost `cost_max` or more.
    fn groups(&self, cost_max: f64) -> Option<Vec<Vec<Arm>>> {
        let mut pending = alternatives(&self.question.filter[self.conjunct])?;
        let (mut groups, mut left, mut expansions) = (Vec::<Vec<Arm>>::new(), cost_max, 0);
        let (is_long, mut last_index) = (pending.len() > SEARCHED_MAX, None);
        while let Some(alternative) = pending.pop() {
            fiber::charge(1000);
            if let Expr::Or(list) = alternative {
                pending.extend(list.into_iter().rev());
                continue;
            }
            if listed_times(&alternative).is_some() {
                pending.extend(alternatives(&alternative)?);
                continue;
            }
            let mut conditions = conjuncts(alternative);
            if conditions.iter().any(|it| matches!(it, Expr::Literal { value: Value::Null | Value::Bool(false), .. })) {
                continue;
            }
            let arm = self.arm(conditions, last_index.filter(|_| is_long));
            if arm.way.access.cost >= left {
                conditions = arm.conditions;
                let place = conditions.iter().position(|it| matches!(it, Expr::Or(list) if list.len() <= SEARCHED_MAX));
                let inner = alternatives(&conditions.remove(place.filter(|_| expansions < EXPANSIONS_MAX)?))?;
                pending.extend(inner.into_iter().map(|one| Expr::And([&conditions[..], &[one]].concat())));
                expansions += 1;
                continue;
            }
            (left, last_index) = (left - arm.way.access.cost, Some(arm.way.access.index));
            let takes = |group: &Vec<Arm>| group[0].is_mergeable() && Some(group[0].way.access.index) == last_index;
            match groups.iter().position(takes).filter(|_| arm.is_mergeable()) {
                Some(place) => groups[place].push(arm),
                None if groups.len() == SCANS_MAX => return None,
                None => groups.push(vec![arm]),
            }
        }
        (!groups.is_empty()).then_some(groups)
    }

    /// The way of an alternative. It takes the `likely` index without a search if that serves all its conditions.
    fn arm(&self, conditions: Vec<Expr>, likely: Option<IndexId>) -> Arm {
        let filter = self.with_shared(&conditions);
        let mut question = self.asking(&filter);
        let serves = |way: &Way| (self.shared.len()..filter.len()).all(|conjunct| way.whole.contains(&conjunct));
        let way = match likely.and_then(|index| question.way_by(index)).filter(serves) {
            Some(way) => way,
            None => question.best(&question.candidates()),
        };
        Arm { conditions, way }
    }

    /// One scan for alternatives with the same index. In the filter of `question`, they are at `conjunct`, and the shared conjuncts
    /// are at `shared`.
    fn merged(&self, question: &Question<'_>, conjunct: usize, shared: &[usize], arms: &[Arm]) -> Way {
        let is_served = |place: &usize| arms.iter().all(|arm| arm.way.whole.contains(place));
        let mut whole: Vec<usize> = (0..shared.len()).filter(is_served).map(|place| shared[place]).collect();
        whole.extend(arms.iter().all(|arm| arm.is_exact(shared.len())).then_some(conjunct));
        let prefix = Prefix {
            bounds: united(&Vec::from_iter(arms.iter().map(|arm| &arm.way.access.bounds[..]))),
            from: Vec::new(),
            whole,
            seeks: arms.iter().map(|arm| arm.way.seeks).sum(),
            found: Some(arms.iter().map(|arm| arm.way.found).sum::<f64>().min(question.all)),
        };
        let (table, index) = (self.question.table, arms[0].way.access.index);
        let is_unique = table.index(index).is_none_or(|index| index.unique);
        let mut way = question.way_within(index, &key_parts(table, index), is_unique, prefix);
        if !way.access.point {
            way.access.targets = question.targets(&way.access, &question.candidates());
        }
        way
    }

    /// A scan for each group. A row can come only from one of them, so a volatile condition decides about it once.
    fn scans(&self, groups: Vec<Vec<Arm>>) -> Option<Vec<Access>> {
        let Question { table, columns, filter: all, known, .. } = *self.question;
        let (mut scans, mut earlier) = (Vec::new(), Vec::<Expr>::new());
        for arms in groups {
            let each = arms.iter().filter_map(|arm| conjunction(arm.conditions.clone()));
            let own =
                if let [arm] = &arms[..] { conjunction(arm.conditions.clone())? } else { Expr::Or(each.collect()) };
            let is_new = |found: &Expr| Expr::IsBool { operand: Box::new(found.clone()), is: true, negated: true };
            // The conditions keep their order, in which one may guard the next.
            let mut filter = all[..self.conjunct].to_vec();
            filter.extend(earlier.iter().map(is_new));
            let (place, mut way) = (filter.len(), None);
            filter.extend(conjuncts(own.clone()));
            filter.extend_from_slice(&all[self.conjunct + 1..]);
            let mut question = self.asking(&filter);
            if arms.len() > 1 {
                question.kept = (question.all * estimate::selectivity(&filter, table, columns, known)).max(1.0);
                let moved = |&other: &usize| if other < self.conjunct { other } else { other + earlier.len() };
                way = Some(self.merged(&question, place, &Vec::from_iter(self.shared.iter().map(moved)), &arms));
            }
            let way = way.unwrap_or_else(|| question.routed());
            scans.push(way.filtered(filter));
            earlier.push(own);
        }
        Some(scans)
    }

    /// The way for `(a, b) IN (SELECT …)` or `day IN (SELECT time …)`, whose rows are known when the scan starts.
    fn by_records(&self) -> Option<Way> {
        let Question { table, filter: all, .. } = *self.question;
        let condition = &all[self.conjunct];
        let Expr::Call { arguments, .. } = condition else { return None };
        let (fields, records) = match &arguments[..] {
            [Expr::Row(fields), records] => (&fields[..], records),
            _ if listed_times(condition).is_some() => return None,
            _ => among_times(condition).map(|(operand, array)| (std::slice::from_ref(operand), array))?,
        };
        if !is_constant(records) || fields.iter().any(|field| field.data_type().kind.is_row()) {
            return None;
        }
        let placeholders = Placeholders { first_slot: free_slot(all) };
        let is_equal =
            |(number, field): (usize, &Expr)| equal(field.clone(), placeholders.get(number, field.data_type()));
        let conditions: Vec<Expr> = fields.iter().map(as_key).enumerate().map(is_equal).collect();
        let filter = self.with_shared(&conditions);
        // An entry may lack what the other conjuncts read.
        let mut question = Question { wanted: Wanted::default(), ..self.asking(&filter) };
        let arm = Arm { conditions, way: question.routed() };
        if !placeholders.are_in(&arm.way.access.bounds) {
            return None;
        }
        let mut whole: Vec<usize> = arm.way.whole.iter().filter_map(|&place| self.shared.get(place).copied()).collect();
        whole.extend(arm.is_exact(self.shared.len()).then_some(self.conjunct));
        let Way { mut access, seeks, found, .. } = arm.way;
        placeholders.repeat(&mut access, table, records, &mut |number| number);
        (access.rows, access.cost) = (access.rows * ARRAY_GUESS, access.cost * ARRAY_GUESS);
        let total = access.cost + self.question.wanted.order.map_or(0.0, |order| cost::sort(access.rows, order.limit));
        Some(Way { access, whole, total, seeks: seeks * ARRAY_GUESS, found: found * ARRAY_GUESS })
    }
}

/// Bounds for the keys within any of several lists. What all begin with stands in front, where it can serve an order.
fn united(lists: &[&[Bound]]) -> Vec<Bound> {
    let first = lists[0];
    if lists.len() == 1 {
        return first.to_vec();
    }
    let is_common = |place: &usize| {
        lists.iter().all(|list| match (&first[*place], list.get(*place)) {
            (Bound::Equal(one), Some(Bound::Equal(other))) => one.is_same(other),
            (Bound::Null, Some(Bound::Null)) => true,
            _ => false,
        })
    };
    let common = (0..first.len()).take_while(is_common).count();
    let mut bounds = first[..common].to_vec();
    if lists.iter().all(|list| list.len() > common) {
        bounds.push(Bound::Any(lists.iter().map(|list| list[common..].to_vec()).collect()));
    }
    bounds
}
