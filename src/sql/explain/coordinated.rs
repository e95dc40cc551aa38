//! The operators of [`plan::coordinated`](crate::sql::plan::coordinated) in words.

use super::{
    describe::{aggregate_text, expression, list},
    shown::Detail,
    words::{bound_text, join_name, sort_keys},
};
use crate::sql::expr::Expr;
use crate::sql::plan::{
    coordinated::{Nesting, Operation, SetCall, SetFunction},
    window::{Computed, Exclusion, Frame, FrameBound, FrameUnits, WindowCall},
};

/// A title with its details.
type Described = (String, Vec<(&'static str, Detail)>);

/// An operation over columns of these names. Adds the names of its own columns.
pub(super) fn operation(operation: &Operation, names: &mut Vec<String>) -> Described {
    let (title, lists, added) = match operation {
        Operation::Window(window) => {
            let calls: Vec<String> = window.calls.iter().map(|call| window_call(call, names)).collect();
            let (partition, order) = (sort_keys(&window.partition, names), sort_keys(&window.order, names));
            ("WindowAgg", vec![("Partition Key", partition), ("Order Key", order), ("Functions", calls.clone())], calls)
        }
        Operation::SetFunctions(functions) => {
            let mut calls: Vec<String> = functions.calls.iter().map(|call| set_call(call, names)).collect();
            calls.extend(functions.has_ordinality.then(|| "ordinality".to_owned()));
            let title = if functions.keeps_empty { "ProjectSet Left" } else { "ProjectSet" };
            (title, vec![("Functions", calls.clone())], calls)
        }
        Operation::RunCondition(condition) => {
            ("Stop", vec![("Run Condition", vec![expression(condition, names)])], Vec::new())
        }
        Operation::TableSample(sample) => {
            let seed = sample.seed.iter().map(|seed| expression(seed, names)).collect();
            ("Table Sample", vec![("Percent", vec![expression(&sample.percent, names)]), ("Seed", seed)], Vec::new())
        }
    };
    names.extend(added.into_iter().map(super::shown::shortened));
    let details = lists.into_iter().filter(|(_, items)| !items.is_empty());
    (title.to_owned(), details.map(|(label, items)| (label, Detail::List(items))).collect())
}

/// A nested operator. `names` has those of the left side's `left_width` columns, then the right side's.
pub(super) fn nesting(nesting: &Nesting, names: &[String], left_width: usize) -> Described {
    let right = names.get(left_width..).unwrap_or_default();
    let conditions = |keys: &[(Expr, Expr)], residual: &Option<Expr>| {
        let equal =
            |(of_left, of_right): &_| format!("({} = {})", expression(of_left, names), expression(of_right, right));
        let rest = residual.iter().map(|rest| ("Join Filter", Detail::Text(expression(rest, names))));
        [("Hash Cond", Detail::Text(keys.iter().map(equal).collect::<Vec<_>>().join(" AND ")))]
            .into_iter()
            .chain(rest)
            .collect::<Vec<_>>()
    };
    let slot = |slot: usize, value: String| format!("(SubPlan {}) := {value}", slot + 1);
    match nesting {
        Nesting::Recursive { is_distinct, .. } => {
            (if *is_distinct { "Recursive Union" } else { "Recursive Union All" }.to_owned(), Vec::new())
        }
        Nesting::Lateral(lateral) => {
            let values =
                lateral.slots.iter().zip(&lateral.keys).map(|(&number, key)| slot(number, expression(key, names)));
            let title = if lateral.is_left { "Lateral Left Join" } else { "Lateral Join" };
            let parameters =
                (!lateral.is_gate || !lateral.slots.is_empty()).then(|| ("Parameters", Detail::List(values.collect())));
            (title.to_owned(), Vec::from_iter(parameters))
        }
        Nesting::RuntimeFilter(filter) => {
            let mut details = conditions(&filter.keys, &filter.residual);
            let key = expression(&filter.key, if filter.is_outer_left { names } else { right });
            details.push(("Runtime Filter", Detail::Text(slot(filter.slot, key))));
            (format!("Hash {}", join_name(filter.kind)), details)
        }
        Nesting::Lookup(lookup) => {
            let mut details = conditions(&lookup.keys, &lookup.residual);
            if let Some(search) = &lookup.search {
                let searched = bound_text(&search.among, &[expression(&search.operand, right)], names);
                details.splice(..usize::from(lookup.keys.is_empty()), [("Search Cond", Detail::Text(searched))]);
            }
            details.push(("Lookup Keys", Detail::Text(slot(lookup.slot, expression(&lookup.key, names)))));
            if !lookup.order.is_empty() {
                details.push(("Presorted Key", Detail::List(sort_keys(&lookup.order, names))));
            }
            (format!("Index Lookup {}", join_name(lookup.kind)), details)
        }
    }
}

fn set_call(call: &SetCall, names: &[String]) -> String {
    let name = match call.function {
        SetFunction::Single => "",
        SetFunction::Registered(function) => function.entry().map_or("", |entry| entry.signature.name),
    };
    format!("{name}({})", list(&call.arguments, names))
}

fn window_call(call: &WindowCall, names: &[String]) -> String {
    let computed = match &call.computed {
        Computed::Function(function, arguments) => format!("{}({})", function.name(), list(arguments, names)),
        Computed::Aggregate(aggregate) => aggregate_text(aggregate, names),
    };
    computed + &frame(&call.frame)
}

/// Empty for the default frame.
fn frame(frame: &Frame) -> String {
    let units = match (frame.units, &frame.start, &frame.end, frame.exclusion) {
        (FrameUnits::Range, FrameBound::Unbounded, FrameBound::CurrentRow, Exclusion::NoOthers) => {
            return String::new();
        }
        (FrameUnits::Range, ..) => "RANGE",
        (FrameUnits::Rows, ..) => "ROWS",
        (FrameUnits::Groups, ..) => "GROUPS",
    };
    let bound = |bound: &FrameBound, side: &str| match bound {
        FrameBound::Unbounded => format!("UNBOUNDED {side}"),
        FrameBound::CurrentRow => "CURRENT ROW".to_owned(),
        FrameBound::Preceding(offset) => format!("{} PRECEDING", expression(offset, &[])),
        FrameBound::Following(offset) => format!("{} FOLLOWING", expression(offset, &[])),
    };
    let exclusion = match frame.exclusion {
        Exclusion::NoOthers => "",
        Exclusion::CurrentRow => " EXCLUDE CURRENT ROW",
        Exclusion::Group => " EXCLUDE GROUP",
        Exclusion::Ties => " EXCLUDE TIES",
    };
    format!(" {units} BETWEEN {} AND {}{exclusion}", bound(&frame.start, "PRECEDING"), bound(&frame.end, "FOLLOWING"))
}
