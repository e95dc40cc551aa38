//! Disks fail (EIO when reading, writing or syncing) or are full, while a node works: that may stop the node or refuse a
//! transaction, and never more. `DISTDB_IO_ERRORS` says how many failures to try, `DISTDB_CRASH_SEED` where to begin.

use crate::{amount, on_all_cores, plan, seed};
use distdb::env::sim::Faults;
use distdb_sim::{bank::Mix, crash};
use std::sync::atomic::{AtomicU64, Ordering};

/// How often an operation fails, in a million.
const RATE: u32 = 3000;

fn kinds() -> [Faults; 4] {
    [
        Faults { read_errors: RATE, ..Faults::default() },
        Faults { write_errors: RATE, ..Faults::default() },
        Faults { sync_errors: RATE, ..Faults::default() },
        Faults { capacity_bytes: Some(1 << 20), ..Faults::default() },
    ]
}

#[test]
fn a_failing_disk_loses_nothing() {
    let wanted = amount("DISTDB_IO_ERRORS", 20, 1000);
    let failed: [AtomicU64; 4] = Default::default();
    on_all_cores(|number| {
        // Each kind has its share.
        let kind = (number % 4) as usize;
        if failed.iter().all(|failed| failed.load(Ordering::Relaxed) * 4 >= wanted) {
            return false;
        }
        if failed[kind].load(Ordering::Relaxed) * 4 >= wanted {
            return true;
        }
        let mut plan =
            crash::Plan { stop_at: None, stop_again_at: None, faults: kinds()[kind], ..plan(seed() + number, 0) };
        plan.bank.mix = Mix::ALL[(number / 4) as usize % Mix::ALL.len()];
        let outcome = crash::run(&plan);
        assert!(outcome.violations.is_empty(), "{plan:?}: {outcome:#?}");
        failed[kind].fetch_add(outcome.failed_operations, Ordering::Relaxed);
        true
    });
    let [reads, writes, syncs, full] = failed.map(AtomicU64::into_inner);
    println!("failed: {reads} reads, {writes} writes, {syncs} syncs; {full} writes found the disk full");
}
