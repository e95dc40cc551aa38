//! The rule that no version enters a tree below an existing version of its key.
//!
//! A lookup takes the version in the youngest memtable or SSTable for the newest, and a merge the one with the latest timestamp.
//! If the two disagree, scans miss a row that lookups find, and compaction drops it. So a writer allocates its timestamp in the
//! step that writes to the tree, or keeps other writers off its keys from then on.

use super::{
    engine::Engine,
    lookup::{Held, Lookup},
    retention::Resolution,
};
use crate::base::time::Timestamp;

/// See [`Lsm::newest_written`](super::Lsm::newest_written).
pub fn newest_written(engine: &Engine) -> Timestamp {
    engine.newest_applied.get().max(engine.store.newest.get())
}

/// See [`Lsm::version_after`](super::Lsm::version_after). A committed provisional version counts at its commit time, which it is
/// going to be stored with.
pub fn version_after(engine: &Engine, key: &[u8], at: Timestamp) -> Option<Timestamp> {
    if at >= newest_written(engine) {
        return None;
    }
    let Ok(Lookup::Found(newest)) = engine.find_newest(&engine.current(), &Held::default(), key) else { return None };
    let counts = match engine.options.retention.provisional.borrow().get(newest.at) {
        Some(Resolution::Committed(committed)) => committed,
        _ => newest.at,
    };
    (counts > at).then_some(counts)
}

#[cfg(test)]
mod tests {
    use crate::{
        base::time::Timestamp,
        storage::{
            log::LogPosition,
            lsm::{
                Lsm, Options, Resolution,
                tests::{bulk_of, row_key, simulated, write_rows},
            },
        },
    };

    #[test]
    fn later_versions_are_found_in_memtables_bulks_and_sstables() {
        simulated(async |env| {
            let lsm = Lsm::open(&env, Options::new("/tree", 16 << 20)).await.unwrap();
            let after = |at| [0, 1, 2, 3].map(|row| lsm.version_after(&row_key(1, row), Timestamp(at)).map(|it| it.0));
            let resolve = |resolution| lsm.retention().provisional.borrow_mut().set(Timestamp(7), resolution);
            write_rows(&lsm, 1, 0..1, None, 5);
            resolve(Resolution::Open);
            lsm.install(bulk_of(&env, [(row_key(1, 1), None)], 7).await);
            assert_eq!((after(4), after(7)), ([Some(5), Some(7), None, None], [None; 4]));
            resolve(Resolution::Committed(Timestamp(9)));
            write_rows(&lsm, 1, 2..3, None, 9);
            assert_eq!(after(8), [None, Some(9), Some(9), None]);
            lsm.flush().await.unwrap();
            lsm.newest(&row_key(1, 2)).await.unwrap();
            assert_eq!((after(8)[2], after(9)[2]), (Some(9), None));
        });
    }

    #[test]
    #[cfg_attr(debug_assertions, should_panic(expected = "at Timestamp(3)"))]
    fn only_a_replay_may_write_below_a_version() {
        simulated(async |env| {
            let lsm = Lsm::open(&env, Options::new("/tree", 16 << 20)).await.unwrap();
            write_rows(&lsm, 1, 0..1, None, 5);
            lsm.replay([(&row_key(1, 0)[..], None)], Timestamp(4), LogPosition(6));
            write_rows(&lsm, 1, 0..1, None, 3);
        });
    }
}
