//! The forms of requests, fragments and their answers.

use super::{
    form::{Form, choice, record},
    reader::Reader,
    writer::Writer,
};
use crate::{
    cluster::{Change, Topology},
    error::Result,
    shard::{
        FragmentRequest, Modify, ModifyKind, Status, Summary,
        nodes::SignOfLife,
        replicas::{Ailing, Ailment},
        request::{Request, Reread, Response, Stop},
        scratch,
    },
    sql::execute::{Measured, Measurements, Sent, spill::Usage},
    storage,
    txn::{self, Courier, Holdings, Page, Span, Wanted},
};
use std::sync::Arc;

choice!(Request, "request":
    1 Get { view, key },
    2 GetMany { view, keys },
    3 CommitOne { snapshot, writes, tables },
    4 Write { transaction, snapshot, statement, writes, tables, patience },
    5 Load { transaction, snapshot, statement, writes, tables, step, patience },
    6 Rollback { transaction, statements, keep_locks },
    7 Reread { reads, from, to },
    8 CommitTransaction { transaction },
    9 Prepare { transaction, participants },
    10 Decide { transaction, decision, hurry },
    11 Forget { transactions },
    12 Outcome { transaction },
    13 Recovered,
    14 Fence { table, transaction },
    15 Unfence { transaction, only },
    16 InstallCatalog(catalog),
    18 Flush,
    19 Status,
    20 Cancel { session, how },
    21 LetFinish { table, transaction, holders },
    22 Drain { table, transaction },
    23 LoadCatalog,
    24 Confirm,
    25 Draw,
    26 TakePart(part),
    27 Announce(sign),
    28 ChangeTopology(change),
    29 InstallTopology(topology),
    30 Waits,
    31 Holdings,
    32 Page(wanted),
    33 Fill { courier, writes },
    34 Sweep { span, from },
    35 Over { transactions },
    36 ChangeRow { key, change },
    37 TimeOf { key },
    38 Ping { topology },
    39 CatalogVersion;
    never Run "a closure cannot leave its node"
);

record!(Stop { secret, ends });

// The plan stands before the context: see [`super::context`].
choice!(Reread, "read":
    1 Key(key),
    2 Scans { plan, context },
);

choice!(Response, "answer":
    1 Value(value),
    2 OwnValue(value),
    3 Values(values),
    4 Committed(at),
    5 Locked(writes),
    6 Prepared(at),
    7 Outcome(outcome),
    8 Unchanged(unchanged),
    9 Status(status),
    10 Done,
    11 Holders(holders),
    13 Drawn(at),
    14 TookPart(answer),
    12 Catalog(catalog),
    15 Topology(topology),
    16 Waits(waits),
    17 Holdings { holdings, at },
    18 Page(page),
    19 Over(transactions),
    20 Changed { summary, returned },
    21 Found(found),
    22 Epoch { at, catalog },
    23 CatalogVersion(version),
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
    SignOfLife, "sign of life";
    Holdings, "list of partitions";
    Courier, "courier";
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

impl Form for Measurements {
    const BYTES_MIN: usize = 3;

    fn write(&self, to: &mut Writer<'_>) {
        to.nested(|to| {
            self.operators.write(to);
            self.sources.write(to);
            self.sent.write(to);
        });
    }

    fn read(from: &mut Reader<'_>) -> Result<Measurements> {
        from.nested(|from| {
            Ok(Measurements { operators: Form::read(from)?, sources: Form::read(from)?, sent: Form::read(from)? })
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
);

use scratch::Statistics as Scratch;
record!(Scratch { files, bytes, written_bytes, memory_bytes, memory_bytes_max });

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
});
