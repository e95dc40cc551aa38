//! Sends a fragment to other tablets when its own has refused it, because a partition moved about the time of the snapshot.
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
    error::{Error, Result},
    fragment::{FragmentStream, moves::MapSearch},
    sql::{
        plan::{Gather, Targets, table_of},
        routing::{self, OrderedTargets, Target},
    },
};
use std::collections::BTreeMap;

/// Those of one query.
pub(super) type MapSearches = BTreeMap<KeyspaceId, MapSearch>;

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
pub(super) async fn reroute(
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
    starter.shard.control().try_refresh_catalog().await;
    let differs = |map: &Keyspace| !map.owned_by(refused.tablet).covers(&refused.positions);
    let search = searches.entry(table.keyspace).or_default();
    let map = search.next(starter.shard.router(), table.keyspace, differs).await.ok_or(refusal)?;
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
