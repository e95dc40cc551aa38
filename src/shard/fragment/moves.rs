//! Finds rows whose partition has moved, for a read that cannot start again at a later snapshot.
//!
//! The catalog that routes a read may be a little older or newer than its snapshot. A tablet refuses rows that it did not own at the
//! snapshot, and keeps the versions of those that it did. So the read tries the other partition maps that this core has seen,
//! and then that of the stored catalog at the snapshot.

use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, TabletId},
        time::Timestamp,
    },
    catalog::{self, Keyspace, Table},
    error::Result,
    rpc::{Router, past_catalog::catalog_rows},
    sql::routing::Target,
    txn::{ReadView, is_moved},
};
use std::{sync::Arc, time::Duration};

/// The catalog of a move arrives a moment after its commit. The pauses for it double, beginning with this one.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const PAUSES_MAX: u32 = 6;

/// The search for the partition map of one snapshot.
#[derive(Default)]
pub struct MapSearch {
    /// The version of the map that is being tried. The newer ones have proved wrong.
    version: Option<u64>,
    pauses: u32,
    /// The map of the stored catalog, once the others have failed.
    stored: Option<Arc<Keyspace>>,
}

impl MapSearch {
    /// After a refusal: the next map for which `differs` tells that it would not have led to it. `None` if there is none.
    pub async fn next(
        &mut self,
        router: &Router,
        (keyspace, snapshot): (KeyspaceId, Timestamp),
        differs: impl Fn(&Keyspace) -> bool,
    ) -> Option<Arc<Keyspace>> {
        while self.stored.is_none() {
            let mut maps = router.tablets().own().partition_maps(keyspace).into_iter();
            let is_open = |version: u64| self.version.is_none_or(|tried| version <= tried);
            if let Some((version, map)) = maps.find(|(version, map)| is_open(*version) && differs(map)) {
                self.version = Some(version);
                return Some(map);
            }
            if self.pauses == PAUSES_MAX {
                let rows = boxed(catalog_rows(router, snapshot)).await;
                self.stored = rows.and_then(catalog::from_rows).ok()?.keyspace(keyspace).cloned();
                break;
            }
            router.env().sleep(FIRST_PAUSE * (1 << self.pauses)).await;
            (self.version, self.pauses) = (None, self.pauses + 1);
        }
        self.stored.clone().filter(|map| differs(map))
    }
}

/// The parts of another map's targets that replace a refused one.
pub fn parts_within(all: Vec<Target>, refused: &Target) -> Vec<Target> {
    let parts = all.into_iter().map(|it| Target { positions: it.positions.intersection(&refused.positions), ..it });
    parts.filter(|part| !part.positions.is_empty()).collect()
}

/// The values of some of the first `count` keys of a table. If they were elsewhere at the snapshot, `keyspace`
/// becomes the map that has them, and routes all `keys` anew.
pub async fn read_keys(
    router: &Router,
    (view, table, keyspace): (ReadView, &Table, &mut Arc<Keyspace>),
    keys: &mut [(TabletId, Vec<u8>)],
    count: usize,
) -> Result<Vec<Option<Vec<u8>>>> {
    let mut search = MapSearch::default();
    loop {
        let error = match router.get_prefix(view, &keys[..count]).await {
            // A transaction's own writes do not move with their rows.
            Err(error) if is_moved(&error) && view.transaction.is_none() && !table.is_multi() => error,
            rows => return rows,
        };
        if keys.iter().any(|(tablet, _)| tablet.as_follower().is_some()) {
            return Err(error);
        }
        let differs =
            |map: &Keyspace| keys[..count].iter().any(|(tablet, key)| map.tablet_of_key(table, key) != Some(*tablet));
        *keyspace = search.next(router, (table.keyspace, view.snapshot), differs).await.ok_or(error)?;
        for (tablet, key) in keys.iter_mut() {
            *tablet = keyspace.tablet_of_key(table, key).unwrap_or(*tablet);
        }
    }
}
