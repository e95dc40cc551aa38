//! Parts of plans in words.

use super::describe::{aggregate_text, expression, list};
use crate::{
    base::ids::IndexId,
    catalog::Table,
    sql::{
        execute::spill::Usage,
        expr::Aggregate,
        plan::{AggregateMode, Bound, JoinKind, Node, SortKey, expressions::columns_of},
    },
};

/// Values or alternatives of a bound that are shown.
const LISTED_MAX: usize = 16;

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
    (!bounds.is_empty()).then(|| conjunction_text(bounds, &names, &[]))
}

/// Bounds on the columns of these names. `fields` names those of the record that they may read.
fn conjunction_text(bounds: &[Bound], names: &[String], fields: &[String]) -> String {
    let fixed = bounds.iter().take_while(|bound| !matches!(bound, Bound::Range { .. })).count();
    let single = if bounds.len() > fixed + 1 { fixed } else { bounds.len() };
    let each = (0..single.min(names.len())).map(|place| bound_text(&bounds[place], &names[place..], fields));
    let limit = |is_low| row_limit(&bounds[single..], names.get(single..)?, fields, is_low);
    each.chain([true, false].into_iter().filter_map(limit)).collect::<Vec<_>>().join(" AND ")
}

/// One side of a run of ranges, which come from a comparison of rows.
fn row_limit(ranges: &[Bound], names: &[String], fields: &[String], is_low: bool) -> Option<String> {
    let limits = ranges.iter().map_while(|bound| match bound {
        Bound::Range { low, high } => (if is_low { low } else { high }).as_ref(),
        _ => None,
    });
    let (values, included): (Vec<_>, Vec<bool>) = limits.cloned().unzip();
    let operator = format!("{}{}", if is_low { ">" } else { "<" }, if *included.first()? { "=" } else { "" });
    Some(format!("(ROW({}) {operator} ROW({}))", names.get(..values.len())?.join(", "), list(&values, fields)))
}

/// `names` begins with that of the bound's column.
pub(super) fn bound_text(bound: &Bound, names: &[String], fields: &[String]) -> String {
    let name = &names[0];
    match bound {
        Bound::Equal(value) => format!("({name} = {})", expression(value, fields)),
        Bound::In(values) if values.len() == 1 && values[0].data_type().array => {
            format!("({name} = ANY ({}))", expression(&values[0], fields))
        }
        Bound::In(values) if values.len() > LISTED_MAX => format!("({name} IN ({} values))", values.len()),
        Bound::In(values) => format!("({name} IN ({}))", list(values, fields)),
        Bound::Null => format!("({name} IS NULL)"),
        Bound::Search(condition) => expression(condition, names),
        Bound::Range { low: None, high: None } => format!("({name} IS NOT NULL)"),
        Bound::Range { low, high } => {
            let low = low.as_ref().map(|(value, included)| {
                format!("({name} {} {})", if *included { ">=" } else { ">" }, expression(value, fields))
            });
            let high = high.as_ref().map(|(value, included)| {
                format!("({name} {} {})", if *included { "<=" } else { "<" }, expression(value, fields))
            });
            low.into_iter().chain(high).collect::<Vec<_>>().join(" AND ")
        }
        Bound::Any(lists) => {
            let each = lists.iter().take(LISTED_MAX).map(|list| conjunction_text(list, names, fields));
            let more = (lists.len() > LISTED_MAX).then(|| format!("{} more", lists.len() - LISTED_MAX));
            format!("({})", each.chain(more).collect::<Vec<_>>().join(" OR "))
        }
        Bound::Skip { columns, bounds } => conjunction_text(bounds, names.get(*columns..).unwrap_or_default(), fields),
        Bound::ForEach { records, bounds } => {
            let last = bounds.iter().flat_map(Bound::values).flat_map(columns_of).max().unwrap_or(0);
            let records = expression(records, &[]);
            let fields: Vec<String> = (1..=last + 1).map(|number| format!("{records}.f{number}")).collect();
            conjunction_text(bounds, names, &fields)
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
