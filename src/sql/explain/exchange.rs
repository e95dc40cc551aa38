//! The operators that move rows between cores: gathers, repartitions and broadcasts.

use super::{
    describe::{items, list},
    shown::{Cursor, Detail, Shown, node, width},
    words::{bounds_text, sort_keys},
};
use crate::{
    base::{fiber, types::DataType},
    sql::{
        execute::{Measurements, NO_TABLET},
        plan::{
            Gather, Node, Targets,
            estimate::Estimate,
            exchange::{Exchange, KeyFilter},
        },
    },
};
use std::sync::Arc;

pub(super) fn gather(gather: &Gather, estimate: Option<&Estimate>, cursor: &mut Cursor<'_>) -> Shown {
    let kind = if gather.merge.is_some() { "Gather Merge" } else { "Gather" };
    let mut shown = transfer(kind, &gather.input, &gather.types, Some(&gather.targets), estimate, cursor);
    if let Some(keys) = &gather.merge {
        shown.details.insert(0, ("Merge Key", Detail::List(sort_keys(keys, &shown.names))));
    }
    shown
}

pub(super) fn exchange(exchange: &Exchange, estimate: Option<&Estimate>, cursor: &mut Cursor<'_>) -> Shown {
    let kind = match exchange.keys.is_empty() {
        true if exchange.is_local => "Local Gather",
        true => "Broadcast",
        false => "Repartition",
    };
    let mut shown = transfer(kind, &exchange.input, &exchange.types, exchange.targets.as_ref(), estimate, cursor);
    if let Some(filter) = exchange.filter {
        let role = if matches!(filter, KeyFilter::Build { .. }) { "built" } else { "applied" };
        shown.details.insert(0, ("Bloom Filter", Detail::Text(role.to_owned())));
    }
    if !exchange.keys.is_empty() {
        shown.details.insert(0, ("Hash Key", Detail::List(items(&exchange.keys, &shown.names))));
    }
    shown
}

/// An operator whose input runs elsewhere: in fragments at `targets`, or else on the coordinator.
fn transfer(
    kind: &str,
    input: &Arc<Node>,
    types: &[DataType],
    targets: Option<&Targets>,
    estimate: Option<&Estimate>,
    cursor: &mut Cursor<'_>,
) -> Shown {
    let origin = match targets {
        None => "coordinator".to_owned(),
        Some(Targets::All) => "all shards".to_owned(),
        Some(Targets::PartitionOf(key)) => format!("shard of key ({})", list(key, &[])),
        Some(Targets::Matching(_)) => "matching partitions".to_owned(),
        Some(Targets::InOrder { .. }) => "partitions in order".to_owned(),
        Some(Targets::Workers) => "all cores".to_owned(),
    };
    let asked = cursor.routes.zip(targets).and_then(|(routes, targets)| routes.asked(input, targets));
    let actual = cursor.next_operator();
    let mut below = cursor.next_source();
    let mut input = fiber::recurse(|| node(input, estimate.and_then(|estimate| estimate.inputs.first()), &mut below));
    let names = std::mem::take(&mut input.names);
    let sent = below.measured.map(Measurements::sent_by_core).unwrap_or_default();
    let tablets = below.measured.into_iter().flat_map(|measured| &measured.tablets);
    let mut details = Vec::new();
    if let Some(Targets::Matching(pruning) | Targets::InOrder { pruning, .. }) = targets {
        let bounds = bounds_text(&pruning.table, pruning.index, &pruning.bounds);
        details.extend(bounds.map(|text| ("Partition Cond", Detail::Text(text))));
    }
    details.extend(asked.map(|text| ("Tablets Asked", Detail::Text(text))));
    if below.measured.is_some() && targets.is_some() {
        details.push(("Fragments", Detail::Count(sent.iter().map(|sent| u64::from(sent.fragments)).sum())));
    }
    Shown {
        title: format!("{kind} from {origin}"),
        details,
        sent,
        tablets: tablets.filter(|it| it.tablet != NO_TABLET).map(|it| (it.tablet, it.sent)).collect(),
        expected: estimate.map(|estimate| (estimate.cost, estimate.rows, width(types))),
        actual,
        inputs: vec![input],
        names,
    }
}
