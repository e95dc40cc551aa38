//! The legacy encoding of fragments, and of the values in calls and replies.

use crate::rpc::codec::{
    form::{Form, choice, named, record},
    reader::Reader,
    writer::Writer,
};
use crate::{
    base::lock_mode::LockMode,
    error::Result,
    rpc::{FragmentRequest, Heartbeat, Modify, ModifyKind, Reread, ScratchStatistics, Status, Stop, Summary},
    storage,
    tablet::raft::{Ailing, Ailment},
    txn::{self, KeyState, LockRequest, MigrationToken, Page, Span, Wanted},
};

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

// The plan stands before the context: see `context.rs`.
choice!(Reread, "read":
    1 Key(key),
    2 Scans { plan, context },
);

named! {
    Heartbeat, "heartbeat";
    crate::rpc::calls::LockReport, "list of locks";
    crate::rpc::calls::Notification, "notification";
    MigrationToken, "courier";
    Wanted, "part of a partition";
    Span, "span of positions";
}

// The context stands last: see `context.rs`.
record!(FragmentRequest { plan, view, positions, modify, watched, in_background, time_left, context });

record!(Modify { table, kind, transaction, statement, tables, patience, may_move, returning; may_skip });

choice!(ModifyKind, "kind of change":
    1 Update { assignments },
    2 Delete,
);

record!(Page { writes, next, at });
record!(Summary { rows, wrote, remote, writers, locked, moved, measured, setting_changes; skipped });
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
    skipped_entries;
    lookahead_entries
});
