//! Aggregates and DISTINCT, in two steps where the rows are spread; and min and max that an index knows.

use super::{
    Place, Placed,
    exchange::{Prices, repartitioned},
    gathered, is_partial,
    partitioning::Partitioning,
    sort,
};
use crate::{
    base::types::{DataType, Order},
    sql::{
        expr::{
            Aggregate, Expr,
            collation_key::{collation_key, without_collations},
            function::AggregateFunction,
            registry::Registered,
        },
        optimize::{cost, descend, estimate::Rows},
        plan::{
            AggregateMode, JoinKind, Node, SortKey,
            estimate::Estimate,
            expressions::{columns, data_type, is_volatile, needs_coordinator, of_aggregate, size, substitute},
            logical::Logical,
            statistics::Statistics,
        },
    },
};

/// Nodes of the argument of `min` or `max`, once it is written over a scan.
const VALUE_NODES_MAX: usize = 64;

/// An aggregate over a plan; `rows` of it come out.
pub fn placed(
    input: Logical,
    expected: Rows,
    groups: Vec<Expr>,
    aggregates: Vec<Aggregate>,
    rows: f64,
    known: &dyn Statistics,
) -> Placed {
    // Without rows there is nothing to gain.
    let ends = if groups.is_empty() && !matches!(input, Logical::Values { .. }) {
        ends(&input, &aggregates, known)
    } else {
        None
    };
    let mut straight = super::placed_in_order(input, expected, known);
    if let Place::Fragment(part) = &mut straight.place
        && !part.order.is_empty()
    {
        match aggregates.iter().all(Aggregate::is_splittable) {
            true => part.order.clear(),
            false => straight = gathered(straight, None),
        }
    }
    if groups.iter().chain(aggregates.iter().flat_map(of_aggregate)).any(needs_coordinator) {
        straight = gathered(straight, None);
    }
    match ends {
        Some(ends) if ends.estimate.cost < straight.estimate.cost => ends,
        _ if groups.is_empty() => ungrouped(straight, aggregates, rows, known),
        _ => grouped(straight, groups, aggregates, rows, known),
    }
}

/// Least and greatest values, each read from its end of an index, side by side in one row; none if no index has one.
fn ends(input: &Logical, aggregates: &[Aggregate], known: &dyn Statistics) -> Option<Placed> {
    let each = aggregates.iter().map(|aggregate| {
        let first = first_in_order(input, aggregate, known)?;
        Some(gathered(of_rows(first, Vec::new(), vec![aggregate.clone()], 1.0), None))
    });
    let each: Option<Vec<Placed>> = each.collect();
    each?.into_iter().reduce(|left, right| {
        let types = [left.types, right.types].concat();
        let estimate = Estimate::over(vec![left.estimate, right.estimate], 1.0, cost::PAIR);
        let (left, right) = (Box::new(left.node), Box::new(right.node));
        let node = Node::LoopJoin { left, right, kind: JoinKind::Inner, condition: None };
        Placed { node, types, place: Place::Here, estimate }
    })
}

/// Rows among which is the one with the least or greatest value, by an index.
fn first_in_order(input: &Logical, aggregate: &Aggregate, known: &dyn Statistics) -> Option<Placed> {
    let descending = match aggregate.function {
        AggregateFunction::Minimum => false,
        AggregateFunction::Maximum => true,
        // Those of `citext`, which follow no locale.
        AggregateFunction::Registered(Registered(entry))
            if matches!(entry.signature.name, "min" | "max")
                && matches!(Order::of(aggregate.data_type), Order::Caseless) =>
        {
            entry.signature.name == "max"
        }
        _ => return None,
    };
    let [argument] = aggregate.arguments.as_slice() else { return None };
    let (order, argument) = (Order::of(argument.data_type()), without_collations(argument));
    if aggregate.filter.is_some() || is_volatile(argument) || needs_coordinator(argument) {
        return None;
    }
    let expression = match order {
        Order::Collated { .. } if matches!(aggregate.function, AggregateFunction::Registered(_)) => return None,
        Order::Collated { rules, .. } => collation_key(argument.clone(), rules).ok()?,
        _ => argument.clone(),
    };
    first_present(input, argument.clone(), SortKey { expression, descending, nulls_first: descending }, known)
}

/// The first row of each scan in the order of a key, among those in which `value` is not NULL.
fn first_present(input: &Logical, value: Expr, key: SortKey, known: &dyn Statistics) -> Option<Placed> {
    // Each aggregate gets a scan of its own, and all must see the same rows.
    if input.expressions().into_iter().any(|expr| is_volatile(expr) || needs_coordinator(expr)) {
        return None;
    }
    let present = |scan: &Logical, value: Expr| {
        let Logical::Scan { table, columns, filter, with_key } = scan else { return None };
        // A row with a NULL field fails that test.
        let value = Some(without_collations(&value).clone()).filter(|value| !value.data_type().kind.is_row())?;
        let filter = filter.iter().cloned().chain([Expr::IsNull { operand: Box::new(value), negated: true }]).collect();
        Some(Logical::Scan { table: table.clone(), columns: columns.clone(), filter, with_key: *with_key })
    };
    match input {
        Logical::Project { input: below, expressions } => {
            let (mut value, mut key_below) = (value, key.clone());
            substitute(&mut value, expressions);
            substitute(&mut key_below.expression, expressions);
            match **below {
                _ if size(&value) > VALUE_NODES_MAX => None,
                Logical::Scan { .. } => {
                    sort::first_by_index(present(below, value)?.projected(expressions.clone()), &[key], 1, known)
                }
                _ => Some(super::project(
                    descend(|| first_present(below, value, key_below, known))?,
                    expressions.clone(),
                )),
            }
        }
        Logical::Append { inputs } if !inputs.is_empty() => {
            let each = inputs.iter().map(|input| descend(|| first_present(input, value.clone(), key.clone(), known)));
            Some(super::appended(each.collect::<Option<_>>()?, inputs.len() as f64))
        }
        Logical::Values { rows, types } if rows.is_empty() => {
            Some(super::leaf(Node::Values { rows: Vec::new(), types: types.clone() }, types.clone(), 0.0))
        }
        scan => sort::first_by_index(present(scan, value)?, &[key], 1, known),
    }
}

/// An aggregate without groups. The different values of a lone `count(DISTINCT x)` are found on all cores, if they are many.
fn ungrouped(below: Placed, mut aggregates: Vec<Aggregate>, rows: f64, known: &dyn Statistics) -> Placed {
    if let [count] = &mut aggregates[..]
        && matches!(count.function, AggregateFunction::Count)
        && count.distinct
        && count.filter.is_none()
        && count.order_by.is_empty()
        && count.arguments.len() == 1
        && Prices::of(&[&below], below.rows(), known).is_some()
    {
        let counted = columns(count.arguments.iter().map(data_type));
        let values = super::project(below, std::mem::replace(&mut count.arguments, counted));
        count.distinct = false;
        // How many differ is not known. Dropping duplicates in each fragment first costs little if there are none.
        let (keys, all) = (columns(values.types.iter().copied()), values.rows());
        let different = deduplicated(repartitioned(deduplicated(values, all), keys), all);
        return of_rows(different, Vec::new(), aggregates, rows);
    }
    of_rows(below, Vec::new(), aggregates, rows)
}

/// How the rows of each group come together in one fragment.
enum Grouping {
    /// They are together already.
    InPlace,
    /// The rows are repartitioned.
    Rows,
    /// Each fragment reduces its rows to so many, and these are repartitioned.
    Partial(f64),
}

/// `None` if the groups are better completed on the coordinator. `row_work` is the cost of adding one row to its group.
fn grouping(
    below: &Placed,
    groups: &[Expr],
    (rows, row_work): (f64, f64),
    splits: bool,
    known: &dyn Statistics,
) -> Option<Grouping> {
    let prices = Prices::of(&[below], below.rows(), known).filter(|_| !groups.is_empty())?;
    if matches!(&below.place, Place::Fragment(part) if part.hashed.keeps_groups_of(groups)) {
        return Some(Grouping::InPlace);
    }
    let partial_rows = (rows * prices.workers()).min(below.rows()).max(1.0);
    // The exchange would evaluate a volatile key once more, with another result.
    let has_fixed_keys = !groups.iter().any(is_volatile);
    if !splits {
        let pays = prices.pays(below.rows(), below.rows() * row_work, rows) && (rows >= 2.0 || prices.is_forced());
        return (has_fixed_keys && pays).then_some(Grouping::Rows);
    }
    let reduces = partial_rows < below.rows() / 2.0;
    let grouping = if reduces || !has_fixed_keys { Grouping::Partial(partial_rows) } else { Grouping::Rows };
    prices.pays(partial_rows, partial_rows * row_work, rows).then_some(grouping)
}

fn row_work(aggregates: &[Aggregate]) -> f64 {
    cost::PROBED + aggregates.len() as f64 * cost::PASSED
}

/// An aggregate with groups.
fn grouped(below: Placed, groups: Vec<Expr>, aggregates: Vec<Aggregate>, rows: f64, known: &dyn Statistics) -> Placed {
    let splits = aggregates.iter().all(Aggregate::is_splittable);
    // Aggregates that do not split collect or sort their values.
    let work = row_work(&aggregates) + if splits { 0.0 } else { cost::HASHED };
    match grouping(&below, &groups, (rows, work), splits, known) {
        None => of_rows(below, groups, aggregates, rows),
        Some(Grouping::InPlace) => step(below, AggregateMode::Single, groups, aggregates, rows),
        Some(Grouping::Rows) => {
            step(repartitioned(below, groups.clone()), AggregateMode::Single, groups, aggregates, rows)
        }
        Some(Grouping::Partial(partial_rows)) => {
            let keys = columns(groups.iter().map(data_type));
            let partial = step(below, AggregateMode::Partial, groups, aggregates.clone(), partial_rows);
            step(repartitioned(partial, keys.clone()), AggregateMode::Final, keys, aggregates, rows)
        }
    }
}

/// An aggregate that ends in one place.
pub fn of_rows(below: Placed, groups: Vec<Expr>, aggregates: Vec<Aggregate>, rows: f64) -> Placed {
    if !is_partial(&below.place) || !aggregates.iter().all(Aggregate::is_splittable) {
        // One fragment over one partition may find no partition (a NULL key): a result without groups must come all
        // the same, so it is made above.
        let below = if groups.is_empty() || is_partial(&below.place) { gathered(below, None) } else { below };
        return step(below, AggregateMode::Single, groups, aggregates, rows);
    }
    let keys = columns(groups.iter().map(data_type));
    let partial_rows = (rows * CORES_GUESS).min(below.rows()).max(1.0);
    // The final step takes the states by their place; the calls themselves say what they are states of.
    let partial = step(below, AggregateMode::Partial, groups, aggregates.clone(), partial_rows);
    step(gathered(partial, None), AggregateMode::Final, keys, aggregates, rows)
}

/// One aggregate operator, where its input is.
fn step(mut below: Placed, mode: AggregateMode, groups: Vec<Expr>, aggregates: Vec<Aggregate>, rows: f64) -> Placed {
    let result = |call: &Aggregate| if mode == AggregateMode::Partial { call.state_type() } else { call.data_type };
    let types: Vec<DataType> = groups.iter().map(data_type).chain(aggregates.iter().map(result)).collect();
    if let Place::Fragment(part) = &mut below.place {
        part.hashed =
            if mode == AggregateMode::Partial { Partitioning::default() } else { part.hashed.projected(&groups) };
    }
    let own_cost = below.rows() * if mode == AggregateMode::Final { cost::PROBED } else { row_work(&aggregates) };
    Placed { types, ..below.over(rows, own_cost, |input| Node::Aggregate { input, mode, groups, aggregates }) }
}

/// Every core may have rows of each group.
const CORES_GUESS: f64 = 2.0;

/// Without duplicates.
pub fn distinct(below: Placed, rows: f64, known: &dyn Statistics) -> Placed {
    let keys = columns(below.types.iter().copied());
    let together = match grouping(&below, &keys, (rows, cost::PROBED), true, known) {
        Some(Grouping::InPlace) => below,
        Some(Grouping::Rows) => repartitioned(below, keys),
        Some(Grouping::Partial(partial_rows)) => repartitioned(deduplicated(below, partial_rows), keys),
        None if is_partial(&below.place) => {
            let partial_rows = (rows * CORES_GUESS).min(below.rows());
            gathered(deduplicated(below, partial_rows), None)
        }
        None => below,
    };
    deduplicated(together, rows)
}

/// One DISTINCT operator, where its input is.
fn deduplicated(below: Placed, rows: f64) -> Placed {
    let own_cost = below.rows() * cost::PROBED;
    below.over(rows, own_cost, |input| Node::Distinct { input })
}
