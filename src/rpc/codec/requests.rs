//! The encoding of fragments, and of the values in calls and replies.

use super::{
    form::{Form, choice, record},
    reader::Reader,
    writer::Writer,
};
use crate::{
    base::lock_mode::LockMode,
    cluster::{Change, Topology},
    error::Result,
    rpc::{FragmentRequest, Heartbeat, Modify, ModifyKind, Reread, ScratchStatistics, Status, Stop, Summary},
    sql::execute::{Measured, Measurements, Sent, TabletMeasured, spill::Usage},
    storage,
    tablet::raft::{Ailing, Ailment},
    txn::{self, KeyState, LockRequest, MigrationToken, Ownership, Page, Span, Wanted},
};
use std::sync::Arc;

record!(Stop { secret, ends });
record!(LockRequest { mode, waits, skips_changed, is_covered });

choice!(LockMode, "lock mode":
    1 AccessShare,
    2 RowShare,
    3 RowExclusive,
    4 ShareUpdateExclusive,
    5 Share,
    6 ShareRowExclusive,
    7 Exclusive,
    8 AccessExclusive,
);

choice!(KeyState, "state of a key":
    1 Locked,
    2 Missing,
    3 Skipped,
);

// The plan stands before the context: see [`super::context`].
choice!(Reread, "read":
    1 Key(key),
    2 Scans { plan, context },
);

/// What is rare, as serde writes it.
macro_rules! named {
    ($($type:ty, $what:literal;)*) => {
        $(impl Form for $type {
            fn write(&self, to: &mut Writer<'_>) {
                to.named(self);
            }

            fn read(from: &mut Reader<'_>) -> Result<$type> {
                from.named($what)
            }
        })*
    };
}

named! {
    Arc<Topology>, "topology";
    Change, "change of the topology";
    Heartbeat, "heartbeat";
    crate::rpc::calls::LockReport, "list of locks";
    crate::rpc::calls::Notification, "notification";
    Ownership, "list of partitions";
    MigrationToken, "courier";
    Wanted, "part of a partition";
    Span, "span of positions";
    Arc<crate::catalog::Keyspace>, "keyspace";
}

impl Form for crate::base::position::Intervals {
    fn write(&self, to: &mut Writer<'_>) {
        self.bounds().to_vec().write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self> {
        Vec::<Vec<u8>>::read(from)?.try_into().map_err(super::reader::broken)
    }
}

// The context stands last: see [`super::context`].
record!(FragmentRequest { plan, view, positions, modify, watched, in_background, time_left, context });

record!(Modify { table, kind, transaction, statement, tables, patience, may_move, returning });

choice!(ModifyKind, "kind of change":
    1 Update { assignments },
    2 Delete,
);

record!(Page { writes, next, at });
record!(Summary { rows, wrote, remote, writers, locked, moved, measured, setting_changes });
record!(Measured { rows, busy_nanos, runs, usage });
record!(Usage { memory_bytes, disk_bytes, parts });
record!(Sent { node, shard, fragments, rows, bytes, busy_nanos });
record!(TabletMeasured { tablet, sent, operators });

impl Form for Measurements {
    const BYTES_MIN: usize = 3;

    fn write(&self, to: &mut Writer<'_>) {
        to.nested(|to| {
            self.operators.write(to);
            self.sources.write(to);
            self.tablets.write(to);
        });
    }

    fn read(from: &mut Reader<'_>) -> Result<Measurements> {
        from.nested(|from| {
            Ok(Measurements { operators: Form::read(from)?, sources: Form::read(from)?, tablets: Form::read(from)? })
        })
    }
}

record!(Status {
    shard,
    catalog_version,
    transactions,
    requests,
    requests_running,
    fragments,
    scratch,
    ailing,
    log,
    lsm,
    troubles,
});

record!(Ailing { node, tablet, ailment });

choice!(Ailment, "ailment of a replica":
    1 Damaged,
    2 Stopped,
    3 Behind,
    4 Leaderless,
    5 Repairing,
    6 DiskFull,
);

record!(ScratchStatistics { files, bytes, written_bytes, memory_bytes, memory_bytes_max });

use txn::Statistics as Transactions;
record!(Transactions {
    committed,
    prepared,
    aborted,
    conflicts,
    spills,
    waits,
    lock_waits,
    deadlocks,
    locks,
    lock_waiters,
    open,
    pending,
    snapshots,
    buffered_bytes,
    provisional,
});

use storage::log::Statistics as Log;
record!(Log { records, payload_bytes, writes, written_bytes, unsynced_bytes, segments, free_segments, kept_bytes });

use storage::lsm::Statistics as Lsm;
record!(Lsm {
    memtable_bytes,
    memtable_bytes_max,
    sealed_memtables,
    cache_bytes,
    cache_bytes_max,
    cache_hits,
    cache_misses,
    ahead_bytes,
    metadata_bytes,
    levels,
    level_zero_depth,
    entries,
    tombstones,
    flushes,
    compactions,
    moves,
    compaction_bytes_read,
    compaction_bytes_written,
    throttled_micros,
    disk_bytes_read,
    disk_bytes_written,
    resident_bytes,
    resident_bytes_max,
    skipped_entries,
});
