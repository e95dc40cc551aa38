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
    catalog::Keyspace,
    coordinator::state::connection::Connection,
    error::{Error, Result},
    fragment::{
        FragmentStream,
        moves::{MapSearch, parts_within},
    },
    kv::Level,
    sql::{
        plan::{Gather, Scan, Targets, first_scan},
        routing::{self, OrderedTargets, Target},
    },
    txn::ReadView,
};
use std::{collections::BTreeMap, sync::Arc};

/// Those of one query.
pub(crate) type MapSearches = BTreeMap<KeyspaceId, MapSearch>;

/// Whether the queries of a transaction follow moved rows. Its snapshot can then no longer move, which only a writer depends on.
/// A transaction that has given up its read set has nothing to lose by that.
pub(crate) fn is_allowed(connection: &Connection, view: &ReadView) -> bool {
    (connection.settings.is_read_only() || !connection.mark().has_all_reads())
        && view.transaction.is_none()
        && connection.settings.level() != Level::Serializable
}

/// A partition map that would not have led to a refusal.
async fn other_map(
    starter: &FragmentStarter<'_>,
    scan: &Scan,
    refused: &Target,
    searches: &mut MapSearches,
) -> Option<Arc<Keyspace>> {
    let (shard, id) = (starter.shard, scan.keyspace());
    let differs = |map: &Keyspace| !map.owned_by(refused.tablet).covers(&refused.positions);
    shard.control().try_refresh_catalog().await;
    if scan.table.is_multi() {
        // Its rows have no snapshot, and are read where they are now.
        return shard.router().catalog().keyspace(id).filter(|map| differs(map)).cloned();
    }
    searches.entry(id).or_default().next(shard.router(), (id, starter.view.snapshot), differs).await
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
    let (Some(refused), Some(scan)) = (refused, first_scan(&gather.input)) else { return Err(refusal) };
    let map = other_map(starter, scan, &refused, searches).await.ok_or(refusal)?;
    let all = match &gather.targets {
        Targets::InOrder { pruning, reverse } => OrderedTargets::new(pruning, *reverse, map, starter.context).collect(),
        _ => routing::targets(gather, &map, starter.context)?,
    };
    match feed {
        Feed::Serial { later, .. } => {
            *later =
                Later::Rerouted(parts_within(all, &refused).into_iter(), Box::new(std::mem::replace(later, none())));
        }
        Feed::Streams(streams) if gather.merge.is_none() => {
            streams.extend(starter.start_all(&gather.input, parts_within(all, &refused)).await?);
        }
        // A merge gives no row before it has heard from all its streams.
        _ => *feed = Feed::Waiting { plan: gather.input.clone(), targets: all, merge: gather.merge.clone() },
    }
    Ok(())
}
