//! Sends a fragment to other tablets when its own has refused it, because a partition has moved since the snapshot or just before.
//!
//! A tablet refuses before it gives any row. Other fragments may have given theirs to the client already, so the query cannot start
//! again, and goes on at its snapshot (`fragment/moves.rs`).

use super::{
    gather::{Feed, Later},
    starter::FragmentStarter,
};
use crate::{
    base::ids::KeyspaceId,
    catalog::{self, Keyspace, Table},
    coordinator::state::connection::Connection,
    error::{Error, Result},
    fragment::{FragmentStream, moves::MapSearch},
    kv::{Level, history},
    sql::{
        plan::{Gather, Targets, table_of},
        routing::{self, OrderedTargets, Target},
    },
    txn::ReadView,
};
use std::{collections::BTreeMap, sync::Arc};

/// Those of one query.
pub(crate) type MapSearches = BTreeMap<KeyspaceId, MapSource>;

/// Where the partition map of a snapshot comes from.
pub(crate) enum MapSource {
    /// The few maps that this core remembers.
    Recent(MapSearch),
    /// The stored catalog at the snapshot, after those have failed.
    Stored(Option<Arc<Keyspace>>),
}

/// Whether the queries of a transaction follow moved rows. Its snapshot can then no longer move, which only a writer depends on.
pub(crate) fn is_allowed(connection: &Connection, view: &ReadView) -> bool {
    connection.settings.is_read_only()
        && view.transaction.is_none()
        && connection.settings.level() != Level::Serializable
}

/// A partition map that would not have led to a refusal.
async fn other_map(
    starter: &FragmentStarter<'_>,
    table: &Table,
    refused: &Target,
    searches: &mut MapSearches,
) -> Option<Arc<Keyspace>> {
    let (shard, id) = (starter.shard, table.keyspace);
    let differs = |map: &Keyspace| !map.owned_by(refused.tablet).covers(&refused.positions);
    shard.control().try_refresh_catalog().await;
    if table.is_multi() {
        // Its rows have no snapshot, and are read where they are now.
        return shard.router().catalog().keyspace(id).filter(|map| differs(map)).cloned();
    }
    let source = searches.entry(id).or_insert_with(|| MapSource::Recent(MapSearch::default()));
    let stored = match source {
        MapSource::Stored(map) => map.clone(),
        MapSource::Recent(search) => {
            if let Some(map) = search.next(shard.router(), id, differs).await {
                return Some(map);
            }
            let rows = history::catalog_rows(shard.kv(), starter.view.snapshot).await;
            rows.and_then(catalog::from_rows).ok()?.keyspace(id).cloned()
        }
    };
    *source = MapSource::Stored(stored.clone());
    stored.filter(|map| differs(map))
}

impl Iterator for Later {
    type Item = Target;

    fn next(&mut self) -> Option<Target> {
        match self {
            Later::Listed(targets) => targets.next(),
            Later::InOrder(targets) => targets.next(),
            Later::Rerouted(first, others) => {
                if let Some(target) = first.next() {
                    return Some(target);
                }
                *self = std::mem::replace(&mut **others, none());
                self.next()
            }
        }
    }
}

fn none() -> Later {
    Later::Listed(Vec::new().into_iter())
}

/// Replaces the fragment of an exchange that has failed with `refusal`, or returns that error.
pub(crate) async fn reroute(
    starter: &FragmentStarter<'_>,
    (gather, feed): (&Gather, &mut Feed),
    searches: &mut MapSearches,
    refusal: Error,
) -> Result<()> {
    let refused = match feed {
        Feed::Streams(streams) => streams.iter_mut().find_map(FragmentStream::take_refused),
        Feed::Merge(merging) => merging.streams.iter_mut().find_map(FragmentStream::take_refused),
        Feed::Serial { stream, .. } => stream.take().and_then(|mut stream| stream.take_refused()),
        _ => None,
    };
    let (Some(refused), Some(table)) = (refused, table_of(&gather.input)) else { return Err(refusal) };
    let map = other_map(starter, table, &refused, searches).await.ok_or(refusal)?;
    let all = match &gather.targets {
        Targets::InOrder { pruning, reverse } => OrderedTargets::new(pruning, *reverse, map, starter.context).collect(),
        _ => routing::targets(gather, &map, starter.context)?,
    };
    let replacing = |all: Vec<Target>| {
        let parts = all.into_iter().map(|it| Target { positions: it.positions.intersection(&refused.positions), ..it });
        Vec::from_iter(parts.filter(|part| !part.positions.is_empty()))
    };
    match feed {
        Feed::Serial { later, .. } => {
            *later = Later::Rerouted(replacing(all).into_iter(), Box::new(std::mem::replace(later, none())));
        }
        Feed::Streams(streams) if gather.merge.is_none() => {
            streams.extend(starter.start_all(&gather.input, replacing(all)).await?);
        }
        // A merge gives no row before it has heard from all its streams.
        _ => *feed = Feed::Waiting { plan: gather.input.clone(), targets: all, merge: gather.merge.clone() },
    }
    Ok(())
}
