//! The oldest timestamp that a node keeps readable for `AS OF SYSTEM TIME`. It holds the horizon back like an open snapshot.
//!
//! The floor is not stored. A node that starts, or learns that history is on, keeps everything until it has read the oldest sample
//! of the time map (`kv/history`). A second floor does the same for replication slots (`kv/slots`).

use crate::base::time::Timestamp;
use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};

const OFF: u64 = u64::MAX;
/// No version is this old, and compaction waits for a horizon other than zero.
const UNKNOWN: u64 = 1;

/// The floor of a node, shared by its cores.
pub struct HistoryFloor {
    floor: AtomicU64,
    /// The generation of history that the floor belongs to. Its lock orders all changes of the floor.
    generation: Mutex<Generation>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Generation {
    NotConfigured,
    Off,
    On(u64),
}

impl Default for HistoryFloor {
    fn default() -> HistoryFloor {
        HistoryFloor { floor: AtomicU64::new(OFF), generation: Mutex::new(Generation::NotConfigured) }
    }
}

impl HistoryFloor {
    /// [`Timestamp::MAX`] while no history is kept.
    pub fn get(&self) -> Timestamp {
        Timestamp(self.floor.load(Ordering::SeqCst))
    }

    /// Keeps all versions until [`HistoryFloor::configure`] is called: a starting node does not know its settings yet. Each core
    /// calls it, and a slow one may do so after the first core has configured the floor.
    pub fn hold(&self) {
        let current = self.generation.lock().unwrap_or_else(PoisonError::into_inner);
        if *current == Generation::NotConfigured {
            self.floor.store(UNKNOWN, Ordering::SeqCst);
        }
    }

    /// Follows the cluster's settings. `None` turns history off.
    pub fn configure(&self, generation: Option<u64>) {
        let mut current = self.generation.lock().unwrap_or_else(PoisonError::into_inner);
        let next = generation.map_or(Generation::Off, Generation::On);
        if *current != next {
            self.floor.store(generation.map_or(OFF, |_| UNKNOWN), Ordering::SeqCst);
        }
        *current = next;
    }

    /// Releases the versions that were replaced before the oldest sample of a generation.
    pub fn raise(&self, generation: u64, oldest: Timestamp) {
        let current = self.generation.lock().unwrap_or_else(PoisonError::into_inner);
        if *current == Generation::On(generation) {
            self.floor.fetch_max(oldest.0, Ordering::SeqCst);
        }
    }

    /// Whether all versions of a snapshot are known to be kept.
    pub fn covers(&self, snapshot: Timestamp) -> bool {
        let floor = self.get();
        floor.0 != UNKNOWN && floor <= snapshot
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::ShardId,
        txn::{Sequencer, Snapshots},
    };
    use std::sync::Arc;

    #[test]
    fn a_core_that_starts_late_does_not_hold_all_versions() {
        let floor = HistoryFloor::default();
        floor.hold();
        assert_eq!(floor.get(), Timestamp(UNKNOWN));
        floor.configure(None);
        floor.hold();
        assert_eq!(floor.get(), Timestamp::MAX);
    }

    #[test]
    fn a_reader_outlasts_the_floor_and_released_history_never_returns() {
        let sequencer = Arc::new(Sequencer::new(1));
        let (floor, snapshots) = (sequencer.history(), Snapshots::new(sequencer.clone(), ShardId(0)));
        sequencer.observe(Timestamp(100));
        floor.configure(Some(1));
        assert!(snapshots.begin_past(Timestamp(50)).is_none());
        floor.raise(1, Timestamp(40));
        let reader = snapshots.begin_past(Timestamp(50)).unwrap();
        assert_eq!(sequencer.horizon(), Timestamp(40));
        floor.configure(None);
        assert_eq!(sequencer.horizon(), Timestamp(50));
        drop(reader);
        assert_eq!(sequencer.horizon(), Timestamp(100));
        floor.configure(Some(2));
        floor.raise(1, Timestamp(40));
        assert!(snapshots.begin_past(Timestamp(50)).is_none());
    }
}
