//! Parts of plans in words.

use super::describe::{aggregate_text, expression, list};
use crate::{
    base::ids::IndexId,
    catalog::Table,
    sql::{
        execute::spill::Usage,
        expr::Aggregate,
        plan::{AggregateMode, Bound, JoinKind, Node, SortKey},
    },
};

/// Aggregate calls; final ones are called as the partial ones whose states they take.
pub(super) fn shown_calls(
    aggregates: &[Aggregate],
    mode: AggregateMode,
    groups: usize,
    names: &[String],
) -> Vec<String> {
    match mode {
        AggregateMode::Final => names.iter().skip(groups).take(aggregates.len()).cloned().collect(),
        AggregateMode::Single | AggregateMode::Partial => {
            aggregates.iter().map(|call| aggregate_text(call, names)).collect()
        }
    }
}

pub(super) fn column_name(table: &Table, position: usize) -> String {
    table.columns.get(position).map_or_else(|| "?".to_owned(), |column| crate::sql::names::quote(&column.name))
}

pub(super) fn column_names(table: &Table) -> Vec<String> {
    table.readable_columns().map(|(_, column)| crate::sql::names::quote(&column.name)).collect()
}

/// Bounds on the leading columns of an index as a condition; `None` if there are none.
pub(super) fn bounds_text(table: &Table, index: IndexId, bounds: &[Bound]) -> Option<String> {
    let positions: Vec<usize> = match table.index(index) {
        Some(index) => index.columns.iter().map(|part| usize::from(part.column.0)).collect(),
        None => table.key_positions().collect(),
    };
    let field = table.index(index).and_then(|index| crate::sql::names::index_expression(table, index));
    let computed = |position: usize| {
        let index = table.index(index)?;
        let part = index.columns.iter().find(|part| usize::from(part.column.0) == position)?;
        Some(format!("({})", index.expressions.get(part.expression()?)?.sql.text()))
    };
    let name = |position| field.clone().or_else(|| computed(position)).unwrap_or_else(|| column_name(table, position));
    let names: Vec<String> = positions.into_iter().map(name).collect();
    if let [Bound::Search(condition)] = bounds {
        return Some(expression(condition, &names));
    }
    let fixed = bounds.iter().take_while(|bound| !matches!(bound, Bound::Range { .. })).count();
    let single = if bounds.len() > fixed + 1 { fixed } else { bounds.len() };
    let each = bounds[..single].iter().zip(&names).map(|(bound, name)| bound_text(bound, name));
    let each = each.chain(
        [true, false].into_iter().filter_map(|is_low| row_limit(&bounds[single..], names.get(single..)?, is_low)),
    );
    (!bounds.is_empty()).then(|| each.collect::<Vec<_>>().join(" AND "))
}

/// One side of a run of ranges, which come from a comparison of rows.
fn row_limit(ranges: &[Bound], names: &[String], is_low: bool) -> Option<String> {
    let limits = ranges.iter().map_while(|bound| match bound {
        Bound::Range { low, high } => (if is_low { low } else { high }).as_ref(),
        _ => None,
    });
    let (values, included): (Vec<_>, Vec<bool>) = limits.cloned().unzip();
    let operator = format!("{}{}", if is_low { ">" } else { "<" }, if *included.first()? { "=" } else { "" });
    Some(format!("(ROW({}) {operator} ROW({}))", names.get(..values.len())?.join(", "), list(&values, &[])))
}

fn bound_text(bound: &Bound, name: &str) -> String {
    match bound {
        Bound::Equal(value) => format!("({name} = {})", expression(value, &[])),
        Bound::In(values) if values.len() == 1 && values[0].data_type().array => {
            format!("({name} = ANY ({}))", expression(&values[0], &[]))
        }
        Bound::In(values) if values.len() > 16 => format!("({name} IN ({} values))", values.len()),
        Bound::In(values) => format!("({name} IN ({}))", list(values, &[])),
        Bound::Search(condition) => expression(condition, &[name.to_owned()]),
        Bound::Range { low: None, high: None } => format!("({name} IS NOT NULL)"),
        Bound::Range { low, high } => {
            let low = low.as_ref().map(|(value, included)| {
                format!("({name} {} {})", if *included { ">=" } else { ">" }, expression(value, &[]))
            });
            let high = high.as_ref().map(|(value, included)| {
                format!("({name} {} {})", if *included { "<=" } else { "<" }, expression(value, &[]))
            });
            low.into_iter().chain(high).collect::<Vec<_>>().join(" AND ")
        }
    }
}

/// Memory and disk that an operator needed, in PostgreSQL's words.
pub(super) fn needed(node: &Node, usage: Usage) -> Option<(&'static str, String)> {
    let kib = |bytes: u64| bytes.div_ceil(1024);
    let (memory, disk) = (kib(usage.memory_bytes), kib(usage.disk_bytes));
    match node {
        _ if usage.parts == 0 => None,
        Node::Sort { .. } | Node::TopN { .. } if disk > 0 => {
            Some(("Sort Method", format!("external merge  Disk: {disk}kB")))
        }
        Node::Sort { .. } => Some(("Sort Method", format!("quicksort  Memory: {memory}kB"))),
        Node::TopN { .. } => Some(("Sort Method", format!("top-N heapsort  Memory: {memory}kB"))),
        _ if disk > 0 => Some(("Batches", format!("{}  Memory Usage: {memory}kB  Disk Usage: {disk}kB", usage.parts))),
        _ => Some(("Batches", format!("{}  Memory Usage: {memory}kB", usage.parts))),
    }
}

pub(super) fn sort_keys(keys: &[SortKey], names: &[String]) -> Vec<String> {
    let shown = keys.iter().map(|key| {
        let order = match (key.descending, key.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        format!("{}{order}", expression(&key.expression, names))
    });
    shown.collect()
}

pub(super) fn join_name(kind: JoinKind) -> &'static str {
    match kind {
        JoinKind::Inner => "Join",
        JoinKind::Left => "Left Join",
        JoinKind::Right => "Right Join",
        JoinKind::Full => "Full Join",
        JoinKind::Semi => "Semi Join",
        JoinKind::Anti => "Anti Join",
    }
}
