//! The horizon of each database.
//!
//! A session reads only its own database and the system tables, so its snapshot need not hold back other databases. Every snapshot
//! starts in its core's slot of the sequencer, which holds back everything and needs no lock. The core's next tick *parks* a
//! session's snapshot here. Jobs, backups and history name no database, and are never parked.

use crate::base::{
    ids::{DatabaseId, ShardId},
    time::Timestamp,
};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// The most databases with a horizon of their own. The newest readers of further ones hold back all.
const DATABASES_MAX: usize = 64;

/// For each database, a lower bound of its open and future snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Horizons {
    common: Timestamp,
    /// Those below `common`.
    held: BTreeMap<DatabaseId, Timestamp>,
}

impl Horizons {
    /// `common` for all databases but those with older `readers`.
    pub fn new(mut common: Timestamp, readers: impl IntoIterator<Item = (DatabaseId, Timestamp)>) -> Horizons {
        let mut held = BTreeMap::new();
        for (database, at) in readers {
            held.entry(database).and_modify(|oldest| *oldest = at.min(*oldest)).or_insert(at);
        }
        if held.len() > DATABASES_MAX {
            let mut times: Vec<Timestamp> = held.values().copied().collect();
            common = common.min(*times.select_nth_unstable(DATABASES_MAX).1);
        }
        held.retain(|_, oldest| *oldest < common);
        Horizons { common, held }
    }

    /// The same for all databases.
    pub fn uniform(common: Timestamp) -> Horizons {
        Horizons { common, held: BTreeMap::new() }
    }

    /// Whether all databases have the same.
    pub fn is_uniform(&self) -> bool {
        self.held.is_empty()
    }

    /// That of the databases that are not [held](Horizons::held).
    pub fn common(&self) -> Timestamp {
        self.common
    }

    /// The databases with older readers.
    pub fn held(&self) -> impl Iterator<Item = (DatabaseId, Timestamp)> + '_ {
        self.held.iter().map(|(database, oldest)| (*database, *oldest))
    }

    /// That of one database.
    pub fn of(&self, database: DatabaseId) -> Timestamp {
        self.held.get(&database).copied().unwrap_or(self.common)
    }

    /// The least of all, which holds for the system tables.
    pub fn least(&self) -> Timestamp {
        self.held.values().copied().fold(self.common, Timestamp::min)
    }

    /// The bounds for the readers of both.
    pub fn earlier(&self, other: &Horizons) -> Horizons {
        Horizons::new(self.common.min(other.common), self.held().chain(other.held()))
    }

    /// The better of two bounds for the same readers.
    pub fn later(&self, other: &Horizons) -> Horizons {
        let held = self.held().chain(other.held()).map(|(id, _)| (id, self.of(id).max(other.of(id))));
        Horizons::new(self.common.max(other.common), held)
    }
}

/// The parked snapshots of a node, and the horizons of its cluster. The cores share it.
pub(super) struct Parked {
    oldest: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// How many guards share each.
    snapshots: BTreeMap<(Timestamp, DatabaseId, ShardId), usize>,
    agreed: Horizons,
}

impl Parked {
    pub fn new() -> Parked {
        Parked { oldest: AtomicU64::new(u64::MAX), state: Mutex::default() }
    }

    /// Adds guards of a snapshot, or removes them.
    #[cold]
    pub fn change(&self, snapshot: (Timestamp, DatabaseId, ShardId), guards: isize) {
        let snapshots = &mut self.lock().snapshots;
        match snapshots.get(&snapshot).copied().unwrap_or(0).saturating_add_signed(guards) {
            0 => snapshots.remove(&snapshot),
            count => snapshots.insert(snapshot, count),
        };
        self.oldest.store(snapshots.keys().next().map_or(u64::MAX, |(at, ..)| at.0), Ordering::SeqCst);
    }

    pub fn oldest(&self) -> Timestamp {
        Timestamp(self.oldest.load(Ordering::SeqCst))
    }

    pub fn count_on(&self, core: ShardId) -> usize {
        self.lock().snapshots.iter().filter(|((.., on), _)| *on == core).map(|(_, count)| count).sum()
    }

    /// The node's bounds, given that of the snapshots that are not parked.
    pub fn below(&self, common: Timestamp) -> Horizons {
        if self.oldest() >= common {
            return Horizons::uniform(common);
        }
        Horizons::new(common, self.lock().snapshots.keys().map(|&(at, database, _)| (database, at)))
    }

    pub fn agreed(&self) -> Horizons {
        self.lock().agreed.clone()
    }

    pub fn agree(&self, horizons: &Horizons) {
        let mut state = self.lock();
        state.agreed = state.agreed.later(horizons);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
