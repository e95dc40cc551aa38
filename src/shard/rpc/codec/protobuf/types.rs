//! The field numbers of the values in calls and replies. `proto/tablet.proto` declares the same.

#[cfg(test)]
use super::schema::{Described, Schema, Type};
use super::{
    Field,
    field::{bytes_of, chosen},
    macros::{embedded, enumeration, oneof, scalars},
    malformed, members, message,
};
#[cfg(test)]
use crate::base::generate::Generator;
use crate::{
    base::{
        batch::Batch,
        features::{Build, Features},
        ids::{DatabaseId, IndexId, KeyspaceId, NodeId, Seat, ShardId, StorageId, TableId, TabletId, TransactionId},
        lock_mode::LockMode,
        pack::Pack,
        protobuf::{self, Wire},
        time::Timestamp,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{Delta, Table},
    cluster::{Change, Topology},
    error::{Effect, NotOwner, Result},
    rpc::{
        FragmentRequest, Heartbeat, Modify, ModifyKind, Reread, ScratchStatistics, Status, Stop,
        batch::{BatchAction, BatchPart, BatchResult, BatchStep, ChangedRows, PartOutcome},
        calls::{CommitResult, Epoch, LockReport, Lookup, Notification, SequenceRun},
        codec::{
            Form, Reader, Writer,
            reader::{broken, unknown},
        },
        row_change::{ChangeRef, ClaimOutcome, RowStep, RowWriter, StepOutcome},
    },
    sql::{
        execute::Measurements,
        expr::{Context, Expr, SettingChange},
        plan::Node,
        program::change::Applied,
    },
    storage::{
        log::Statistics as LogStatistics,
        lsm::{CommittedVersion, Statistics as LsmStatistics, VersionCursor, VersionPage, VersionQuery, VersionSource},
    },
    tablet::{
        raft::{Ailing, Ailment, FollowerTerm},
        reads::{BatchView, TabletKeys, TabletValues},
        versions::WrittenStorages,
    },
    txn::{
        AdvisoryKey, Decision, Expected, KeyState, LoadStep, LockInfo, LockRequest, LockTarget, MigrationToken,
        Outcome, Ownership, Page, ReadView, SchemaVersion, Span, Statistics as TransactionStatistics, TableUse,
        TableUses, WaitsFor, Wanted, latest::KeyVersion,
    },
};
use std::sync::Arc;

fn narrowed<T: TryFrom<u64>>(value: u64) -> Result<T> {
    T::try_from(value).map_err(|_| broken("a number is too large"))
}

scalars!("uint32", Varint, put_varint: DatabaseId IndexId KeyspaceId NodeId ShardId StorageId TableId TabletId);
scalars!("fixed64", Fixed64, put_fixed64: Features MigrationToken Timestamp TransactionId);

// Tests take their samples from `schema::prepared`.
embedded! {
    Batch: Batch,
    Value: Value,
    Pack: Pack,
    Plan: Arc<Node>,
    Expression: Expr,
    Context: Arc<Context>,
    Table: Arc<Table>,
    WriteProgram: ChangeRef,
    Measurements: Measurements,
    Topology: Arc<Topology>,
    TopologyChange: Change,
    Ownership: Ownership,
}

// Reads.
message!(ReadView { 1 snapshot, 2 transaction, 3 statement, 4 schema, 5 expected });
enumeration!(Expected { 1 Nothing, 2 Open });
message!(SchemaVersion { 1 catalog, 2 table });
message!(BatchView { 1 snapshot, 2 is_latest, 3 catalog });
message!(FollowerTerm { 1 node, 2 incarnation, 3 term });
message!(TabletKeys { 1 tablet, 2 follower, 3 keys });
message!(TabletValues { 1 term, 2 at, 3 values });
message!(KeyVersion { 1 value, 2 changed });
oneof!(Lookup { 1 Committed(value), 2 Own(value) });

// Writes and commits.
message!(TableUses { 1 uses, 2 follows_locks, 3 planned_with });
message!(TableUse { 1 table, 2 version });
message!(Write { 1 key, 2 kind });
oneof!(WriteKind { 1 Put(value), 2 Insert(value), 3 Delete, 4 Lock });
oneof!(CommitResult { 1 Committed(at), 2 Locked(writes) });
oneof!(Decision { 1 Commit(at), 2 Abort });
oneof!(Outcome { 1 Prepared(at), 2 Committed(at), 3 Unknown });
enumeration!(LoadStep { 1 More, 2 Ready, 3 Keep });
message!(RowStep { 1 change, 2 key, 3 arguments });
message!(BatchPart { 1 tablet, 2 writer, 3 steps });
message!(BatchStep { 1 statement, 2 tables, 3 action });
oneof!(BatchAction { 1 Change(step), 2 Insert(writes), 3 Read(key), 4 ReadLatest(key), 5 ChangePrefix(step) });
message!(PartOutcome { 1 results, 2 is_settled });
oneof!(BatchResult { 1 Changed(returned), 2 Row(row), 3 ChangedRows(rows) });
message!(ChangedRows { 1 count, 2 returned });
message!(RowWriter { 1 transaction, 2 view, 3 tables, 4 lock_timeout, 5 may_move, 6 follower, 7 is_latest });
message!(ClaimOutcome { 1 applied, 2 skipped, 3 committed });
message!(StepOutcome { 1 applied, 2 remote, 3 moved, 4 row });
oneof!(Applied { 1 Changed(returned), 2 Unchanged, 3 GaveUp });

// Locks.
message!(LockRequest { 1 mode, 2 waits, 3 skips_changed, 4 is_covered });
message!(WaitsFor { 1 serial, 2 waiter, 3 holder });
enumeration!(LockMode {
    1 AccessShare, 2 RowShare, 3 RowExclusive, 4 ShareUpdateExclusive, 5 Share, 6 ShareRowExclusive, 7 Exclusive,
    8 AccessExclusive,
});
enumeration!(KeyState { 1 Locked, 2 Missing, 3 Skipped });
message!(LockReport { 1 locks, 2 waits, 3 sessions });
message!(LockInfo { 1 target, 2 mode, 3 transaction, 4 is_granted, 5 session });
oneof!(LockTarget { 1 Table(table), 2 Row(table), 3 Advisory(key), 4 Object(name) });
message!(AdvisoryKey { 1 database, 2 class, 3 object, 4 sub });

// Fragments. A context must follow the plans and expressions that use it: see `context.rs`.
message!(FragmentRequest {
    1 plan, 2 view, 3 positions, 4 modify, 5 watched, 6 in_background, 7 time_left, 8 context,
});
message!(Modify { 1 table, 2 kind, 3 transaction, 4 statement, 5 tables, 6 patience, 7 may_move, 8 returning, 9 may_skip });
message!(SettingChange { 1 name, 2 value, 3 local });
oneof!(ModifyKind { 1 Update { 1 assignments }, 2 Delete });
oneof!(Reread { 1 Key(key), 2 Scans { 1 plan, 2 context } });

// Moves of partitions.
message!(Span { 1 keyspace, 2 positions });
message!(Wanted { 1 span, 2 since, 3 from, 4 until });
message!(Page { 1 writes, 2 next, 3 at });

// The change stream.
message!(VersionQuery { 1 since, 2 until, 3 sources });
message!(VersionSource { 1 prefix, 2 with_previous });
message!(VersionCursor { 1 key, 2 at });
message!(VersionPage { 1 versions, 2 next, 3 steps });
message!(CommittedVersion { 1 key, 2 at, 3 value, 4 previous });
message!(WrittenStorages { 1 tablet, 2 storages });

// Errors.
message!(NotOwner { 1 leader, 2 replicas });
message!(Seat { 1 node, 2 core });
enumeration!(Effect { 1 NotDone, 2 Unknown });

// The control plane and sessions.
message!(SequenceRun { 1 first, 2 count, 3 increment });
message!(Epoch { 1 at, 2 catalog });
message!(Delta { 1 base, 2 version, 3 rows });
message!(Stop { 1 secret, 2 ends });
message!(Heartbeat { 1 node, 2 host, 3 port, 4 folder, 5 catalog, 6 topology, 7 build, 8 hostname });
message!(Build { 1 version, 2 features, 3 encodings, 4 time_zones });
message!(Notification { 1 database, 2 channel, 3 payload, 4 sender });

// Statistics.
message!(Status {
    1 shard, 2 catalog_version, 3 transactions, 4 requests, 5 requests_running, 6 fragments, 7 scratch, 8 ailing,
    9 log, 10 lsm, 11 troubles,
});
message!(Ailing { 1 node, 2 tablet, 3 ailment });
enumeration!(Ailment { 1 Damaged, 2 Stopped, 3 Behind, 4 Leaderless, 5 Repairing, 6 DiskFull });
message!(ScratchStatistics { 1 files, 2 bytes, 3 written_bytes, 4 memory_bytes, 5 memory_bytes_max });
message!(TransactionStatistics {
    1 committed, 2 prepared, 3 aborted, 4 conflicts, 5 spills, 6 waits, 7 lock_waits, 8 deadlocks, 9 locks,
    10 lock_waiters, 11 open, 12 pending, 13 snapshots, 14 buffered_bytes, 15 provisional,
});
message!(LogStatistics {
    1 records, 2 payload_bytes, 3 writes, 4 written_bytes, 5 unsynced_bytes, 6 segments, 7 free_segments,
    8 kept_bytes,
});
message!(LsmStatistics {
    1 memtable_bytes, 2 memtable_bytes_max, 3 sealed_memtables, 4 cache_bytes, 5 cache_bytes_max, 6 cache_hits,
    7 cache_misses, 8 ahead_bytes, 9 metadata_bytes, 10 levels, 11 level_zero_depth, 12 entries, 13 tombstones,
    14 flushes, 15 compactions, 16 moves, 17 compaction_bytes_read, 18 compaction_bytes_written,
    19 throttled_micros, 20 disk_bytes_read, 21 disk_bytes_written, 22 resident_bytes, 23 resident_bytes_max,
    24 skipped_entries,
});
