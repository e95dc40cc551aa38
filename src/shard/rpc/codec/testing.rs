//! Messages of every kind, for tests of the encodings. `distdb-sim` uses them too, so they are not behind `cfg(test)`.

use super::*;
use crate::{
    base::{
        batch::Column,
        datetime::{DateOrder, IntervalStyle, Zone},
        generate::{Generator, column_types},
        ids::{DatabaseId, NodeId, PartitionId, ShardId, TableId, TabletId, TransactionId},
        pack::Pack,
        sqlstate::SqlState,
        text::{ByteaOutput, Style},
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
        write::{Write, WriteKind},
    },
    cluster::{
        Change, Member, Topology,
        proto::{CompactionRequest, Proto, RowCounts, SnapshotReport, SnapshotReports, StorageRowCounts},
    },
    error::Error,
    replication::multi::proto as multi,
    rpc::{
        Heartbeat, Modify, Reread, Status, Stop,
        calls::{self, CommitResult, ControlReply, CoreReply, Epoch, FragmentReply, Lookup, MultiReply, TabletReply},
        row_change::{ChangeRef, RowStep, RowWriter},
    },
    sql::{
        execute::{Measured, Measurements, Sent, spill::Usage},
        expr::{Context, Expr, SessionFacts, SettingChange, function::Function, registry::by_wire_name},
        plan::Node,
    },
    tablet::raft::{Ailing, Ailment},
    txn::{
        Decision, Expected, LoadStep, MigrationToken, Outcome, Ownership, Page, ReadView, TableUse, TableUses,
        WaitsFor, Wanted,
    },
};
use std::{collections::BTreeMap, time::Duration};

/// A message as it arrives.
pub fn through<T: Message>(message: &T, catalog: &Arc<Catalog>) -> Result<T> {
    let mut bytes = Vec::new();
    encode(message, Some(catalog), &mut bytes)?;
    decode(&bytes, Some(catalog))
}

pub fn shown(value: &impl std::fmt::Debug) -> String {
    // Neither `Gather::reads_few` nor the number of an anonymous row's shape is sent.
    let text = format!("{value:?}").replace("reads_few: true", "reads_few: false");
    let mut parts = text.split("kind: Record, ");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| {
        let (array, rest) = part.split_once("modifier: ").unwrap();
        shown + "kind: Record, " + array + rest.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit())
    })
}

pub fn fragment(plan: Arc<Node>, modify: Option<Modify>) -> FragmentRequest {
    let view = ReadView { transaction: Some(TransactionId(5)), statement: 3, ..ReadView::at(Timestamp(77)) };
    let positions = span().positions;
    FragmentRequest {
        plan,
        context: Arc::default(),
        view,
        positions,
        modify,
        watched: true,
        in_background: false,
        time_left: None,
    }
}

pub(super) fn write(random: &mut Generator) -> Write {
    let key = random.bytes(40);
    let kind = match random.below(3) {
        0 => WriteKind::Delete,
        1 => WriteKind::Insert(random.bytes(300)),
        _ => WriteKind::Put(random.bytes(300)),
    };
    Write { key, kind }
}

pub(super) fn list<T>(random: &mut Generator, one: impl Fn(&mut Generator) -> T) -> Vec<T> {
    (0..random.below(5)).map(|_| one(random)).collect()
}

/// A random batch of all types, and of columns with and without NULL.
pub fn batch(random: &mut Generator, rows: usize) -> Batch {
    let mut types = column_types();
    types.truncate(1 + random.below(types.len()));
    let columns = types.into_iter().map(|data_type| {
        let (mut column, nulls) = (Column::new(data_type), random.below(2) == 0);
        for _ in 0..rows {
            let value = if nulls && random.below(4) == 0 { Value::Null } else { random.value(data_type) };
            column.push(value);
        }
        column
    });
    Batch { rows, columns: columns.collect() }
}

pub(super) fn facts(catalog: &Arc<Catalog>) -> SessionFacts {
    SessionFacts {
        style: Style {
            bytea: ByteaOutput::Escaped,
            extra_float_digits: -3,
            date_order: DateOrder::YearMonthDay,
            interval: IntervalStyle::Iso8601,
            array_nulls: false,
            zone: Zone::named("Europe/Berlin").unwrap(),
            now_micros: -5,
            ..Style::default()
        },
        user: "somebody".into(),
        role: None,
        definer: None,
        database: "distdb".into(),
        search_path: vec!["public".into(), "ö".into()],
        settings: BTreeMap::from([("a".into(), "1".into()), ("b".into(), String::new())]),
        initial_settings: BTreeMap::new(),
        process_id: -7,
        catalog: catalog.clone(),
        database_id: DatabaseId(6),
    }
}

pub fn context(catalog: &Arc<Catalog>) -> Arc<Context> {
    let long: Arc<str> = "long ".repeat(100).into();
    Arc::new(Context {
        session: Arc::new(facts(catalog)),
        parameters: vec![Value::Text(long.clone()), Value::Text(long), Value::Null],
        subplans: vec![Value::array(vec![Value::Int4(1), Value::Null])],
        transaction_micros: 1,
        statement_micros: i64::MAX,
        clock_micros: i64::MIN,
        transaction_id: 99,
        memory_bytes_max: 1 << 30,
        work_memory_bytes: 1 << 20,
        temporary_bytes_max: u64::MAX,
        has_fixed_settings: false,
        ..Context::default()
    })
}

/// Calls a function of nothing.
pub fn calling(wire_name: &str) -> Arc<Node> {
    // The tests of higher crates install the real one.
    #[cfg(test)]
    crate::sql::expr::system_catalog::EMPTY.install();
    let function = by_wire_name(wire_name).unwrap();
    let data_type = DataType::of(TypeKind::Text);
    let call = Expr::Call { function, arguments: Vec::new(), data_type };
    Arc::new(Node::Values { rows: vec![vec![call]], types: vec![data_type] })
}

/// A request of every kind that can leave its node.
pub fn requests(random: &mut Generator) -> Vec<Request> {
    let (transaction, snapshot) = (TransactionId(random.next()), Timestamp(random.next()));
    let schema = Some(crate::txn::SchemaVersion { catalog: 5, table: Some(TableUse::new(TableId(3), 2)) });
    let view = ReadView { transaction: Some(transaction), statement: u32::MAX, schema, ..ReadView::at(snapshot) };
    let patience = [None, Some(Duration::new(3, 999_999_999))][random.below(2)];
    let tables =
        TableUses { follows_locks: transaction.0.is_multiple_of(2), ..vec![TableUse::new(TableId(7), 8)].into() };
    let writes = list(random, write);
    let mut pack = Pack::default();
    (1..).zip(&writes).for_each(|(row, write)| pack.push_write(write, row));
    let catalog = Arc::new(Catalog::bootstrap(3));
    let (plan, scans) = (calling("CurrentSetting"), context(&catalog));
    let mut reads = vec![Reread::Key(random.bytes(9)), Reread::Scans { plan: calling("Pi"), context: scans.clone() }];
    reads.extend((0..3).map(|_| Reread::Scans { plan: plan.clone(), context: scans.clone() }));
    let step = RowStep { change: ChangeRef::Id([7; 16]), key: vec![1], arguments: vec![Value::Null, Value::Int4(3)] };
    let (lock_timeout, follower, may_move, is_latest) = (patience, None, true, false);
    let writer = RowWriter { transaction, view, tables: tables.clone(), lock_timeout, may_move, follower, is_latest };
    vec![
        Request::of(calls::Get { view: ReadView::at(snapshot), key: random.bytes(100) }),
        Request::of(calls::GetMany { view, keys: list(random, |random| random.bytes(20)) }),
        Request::of(calls::CommitOne { snapshot: Timestamp::MAX, writes: writes.clone(), tables: tables.clone() }),
        Request::of(calls::BufferWrites {
            transaction,
            snapshot,
            statement: 1,
            writes,
            tables: tables.clone(),
            lock_timeout: patience,
            expected: Expected::Nothing,
        }),
        Request::of(calls::ReadShort {
            others: vec![(TabletId(2), span().positions)],
            followers: Vec::new(),
            request: Box::new(FragmentRequest { context: scans, ..fragment(plan, None) }),
        }),
        Request::of(calls::Load {
            transaction,
            snapshot,
            statement: 2,
            writes: pack,
            tables,
            step: LoadStep::Ready,
            lock_timeout: patience,
            expected: Expected::Nothing,
        }),
        Request::of(calls::Rollback { transaction, statements: 3..=900, keep_locks: true }),
        Request::of(calls::ValidateReads { reads, from: snapshot, to: Timestamp::MAX }),
        Request::of(calls::CommitTransaction { transaction }),
        Request::of(calls::Prepare { transaction, participants: vec![TabletId(0), TabletId(70_000)] }),
        Request::of(calls::Decide { transaction, decision: Decision::Commit(snapshot), flush: false }),
        Request::of(calls::Decide { transaction, decision: Decision::Abort, flush: true }),
        Request::of(calls::Forget { transactions: vec![transaction, TransactionId(1)] }),
        Request::of(calls::GetOutcome { transaction }),
        Request::of(calls::AwaitRecovery),
        Request::of(calls::LockKeys {
            transaction,
            snapshot,
            statement: 2,
            keys: vec![random.bytes(9)],
            request: crate::txn::LockRequest {
                mode: crate::base::lock_mode::LockMode::RowShare,
                waits: true,
                skips_changed: false,
                is_covered: false,
            },
            tables: Default::default(),
            lock_timeout: None,
            expected: Expected::Nothing,
        }),
        Request::of(calls::PrepareMany { transaction, tablets: vec![TabletId(1)], participants: vec![TabletId(2)] }),
        Request::of(calls::CommitMany { transaction, tablets: vec![TabletId(1), TabletId(300)], at: snapshot }),
        Request::of(calls::ConfirmCommits { commits: vec![(transaction, snapshot)] }),
        Request::of(calls::AnnounceCommits { tablets: vec![TabletId(2)], commits: vec![(transaction, snapshot)] }),
        Request::of(calls::PrepareWithRow {
            transaction,
            statement: 4,
            write: Write { key: vec![1], kind: WriteKind::Insert(vec![2]) },
            table: TableUse::new(TableId(7), 8),
            participants: vec![TabletId(2)],
        }),
        Request::of(calls::PrepareWrites {
            transaction,
            snapshot,
            writes: Vec::new(),
            tables: Default::default(),
            participants: vec![TabletId(2)],
        }),
        Request::of(calls::GetVouched {
            view: crate::txn::ReadView::at(snapshot),
            key: random.bytes(9),
            follower: crate::tablet::raft::FollowerTerm { node: crate::base::ids::NodeId(2), incarnation: 1, term: 7 },
        }),
        Request::of(calls::FindUnusedStorages { storages: vec![crate::base::ids::StorageId::FIRST_TEMPORARY] }),
        Request::of(calls::RenewLocks { transaction }),
        Request::of(calls::ReserveCommit { transaction, least: snapshot }),
        Request::of(calls::ValidateCommit {
            transaction,
            reads: Vec::new(),
            storages: vec![Default::default()],
            from: snapshot,
            to: snapshot,
        }),
        Request::of(calls::ListLocks),
        Request::of(calls::ReleaseSequenceBlock { oid: 7, generation: 1, epoch: 2 }),
        Request::of(calls::ShareSequenceBlock { oid: 7, generation: 1, version: 2, count: 3 }),
        Request::of(calls::Notify { notifications: Vec::new() }),
        Request::of(calls::CancelWithKey { session: 1, key: vec![7; 32] }),
        Request::of(calls::GetActivity { request: Default::default() }),
        Request::of(calls::AdmitWriters {
            table: TableId(3),
            transaction,
            holders: vec![transaction, TransactionId(1)],
        }),
        Request::of(calls::DrainWriters { table: TableId(3), transaction }),
        Request::of(calls::ValidateFirstRows {
            transaction,
            reads: Vec::new(),
            from: Timestamp::MIN,
            to: Timestamp::MAX,
        }),
        Request::of(calls::CheckOwnWrites { transaction, expected: Expected::Nothing }),
        Request::of(calls::UnlockTable { transaction, only: None }),
        Request::of(calls::UnlockTable { transaction, only: Some(TableId(3)) }),
        Request::of(calls::ConfirmFences { tables: vec![TableId(3)], transaction, others: Vec::new() }),
        Request::of(calls::AwaitWriters { table: TableId(3), transaction, spares_key_share: true }),
        Request::of(calls::LoadCatalog),
        Request::of(calls::InstallCatalog { catalog }),
        Request::of(calls::Announce {
            heartbeat: Heartbeat {
                node: NodeId(3),
                host: [10, 0, 0, 1].into(),
                port: 1,
                folder: 4,
                catalog: 2,
                topology: 3,
                build: Box::new(crate::base::features::Build::current()),
                hostname: Some("a".into()),
            },
        }),
        Request::of(calls::ChangeTopology { change: Change::Leave { name: "node1".into() } }),
        Request::of(calls::InstallTopology { topology: topology() }),
        Request::of(calls::GetOwnership),
        Request::of(calls::Ping { topology: 7 }),
        Request::of(calls::PingWithClock { topology: 7 }),
        Request::of(calls::GetCatalogVersion),
        Request::of(calls::LatestTimestamp { key: Some(vec![1, 2]) }),
        Request::of(calls::ReadPage {
            wanted: Wanted { span: span(), since: snapshot, from: random.bytes(9), until: Some(random.bytes(9)) },
        }),
        Request::of(calls::Fill { token: MigrationToken(random.next()), writes: list(random, write) }),
        Request::of(calls::GetReport),
        Request::of(calls::GetNodeLinks),
        Request::of(calls::GetMetrics),
        Request::of(calls::ListLog { limit: 1 }),
        Request::of(calls::ListMemtables { limit: 100 }),
        Request::of(calls::ListSstables { limit: 10_000 }),
        Request::of(calls::GetLoad { filter: Default::default() }),
        Request::of(calls::GetDemand),
        Request::of(calls::FindPieces { request: Default::default() }),
        Request::of(calls::GetHotKeys { filter: Default::default() }),
        Request::of(calls::ResetOps { filter: Default::default() }),
        Request::of(calls::StoreHint { hint: Default::default() }),
        Request::of(calls::ReadHints { keys: vec![random.bytes(9)] }),
        Request::of(calls::GetHintCounts),
        Request::of(calls::CloseHints),
        Request::of(calls::FindMedian { request: Default::default() }),
        Request::of(calls::Sweep { span: span(), from: random.bytes(9) }),
        Request::of(calls::Flush),
        Request::of(calls::FindEnded { transactions: vec![TransactionId(random.next())] }),
        Request::of(calls::GetWaits),
        Request::of(calls::GetStatus),
        Request::of(calls::CancelSession { session: 1, how: Stop { secret: Some(-1), ends: false } }),
        Request::of(calls::InstallLeaderCatalog { catalog: Arc::new(Catalog::bootstrap(1)) }),
        Request::of(calls::ScanRange {
            view,
            start: random.bytes(9),
            end: Some(random.bytes(9)),
            limit: 7,
            owned: Some(span()),
        }),
        Request::of(calls::AbortWaits {
            waits: vec![WaitsFor { serial: 1, waiter: transaction, holder: TransactionId(1) }],
        }),
        Request::of(calls::AddRowCounts {
            counts: Proto(RowCounts {
                storages: vec![StorageRowCounts { storage: 1, inserted: 2, updated: 0, deleted: u64::MAX }],
            }),
        }),
        Request::of(calls::ReportRowCounts),
        Request::of(calls::ExchangeSnapshotReports {
            reports: Proto(SnapshotReports {
                clock: 9,
                nodes: vec![SnapshotReport { node: 1, oldest: 8, serial: 7 }],
                databases: Vec::new(),
            }),
        }),
        Request::of(calls::Compact {
            request: Proto(CompactionRequest {
                id: 9,
                horizon: 8,
                all: false,
                storages: vec![100, 101],
                ..CompactionRequest::default()
            }),
        }),
        Request::of(calls::Mutate {
            request: Proto(multi::MutateRequest { acks: 2, seen: operation().entries, ..Default::default() }),
        }),
        Request::of(calls::PushOperations {
            request: Proto(multi::PushRequest {
                sender: Some(applied()),
                operations: vec![operation()],
                wants_pull: true,
            }),
        }),
        Request::of(calls::FetchUpdates {
            request: Proto(multi::FetchRequest {
                sender: Some(applied()),
                wanted: applied().applied,
                wants_all: false,
            }),
        }),
        Request::of(calls::ChangeByProgram { step: step.clone(), writer: Box::new(writer), wants_row: true }),
        Request::of(calls::CommitByProgram { step, clock: snapshot, catalog: 5, lock_timeout }),
        Request::of(calls::FetchCatalogDelta { base: 3 }),
        Request::of(calls::InstallLeaderDelta { delta: delta() }),
        Request::of(calls::InstallCatalogDelta { delta: delta() }),
    ]
}

fn delta() -> crate::catalog::Delta {
    crate::catalog::Delta { base: 3, version: 4, rows: vec![(vec![1], Some(vec![2])), (vec![3], None)] }
}

fn operation() -> multi::Operation {
    let entry = multi::Entry { key: vec![1; 20].into(), record: vec![2; 30].into() };
    let id = Some(multi::OperationId { node: 1, sequence: 1 << 40 });
    multi::Operation { id, stamp: 9, mark: 8, entries: vec![entry], deltas: Vec::new() }
}

fn applied() -> multi::Summary {
    let applied = vec![multi::Run { node: 1, first: 1, last: 3 }, multi::Run { node: 1, first: 5, last: u64::MAX }];
    multi::Summary { node: 2, applied, promise: 7, ..Default::default() }
}

pub(super) fn topology() -> Arc<Topology> {
    let member = Member { folder: 7, ..Member::new("a", ([10, 0, 0, 1], 5000).into(), 2) };
    Arc::new(Topology::first(vec![member], [TabletId(70_000)], 3))
}

pub fn responses(random: &mut Generator) -> Vec<Result<Response>> {
    let mut status = Status { shard: ShardId(3), catalog_version: 4, requests: 5, fragments: 6, ..Status::default() };
    status.transactions.provisional = 7;
    status.scratch.written_bytes = u64::MAX;
    status.log.kept_bytes = u64::MAX;
    let ailments = [Ailment::Damaged, Ailment::Stopped, Ailment::Behind, Ailment::Leaderless];
    status.ailing = ailments.map(|ailment| Ailing { node: NodeId(2), tablet: TabletId(70_000), ailment }).into();
    status.lsm.levels = vec![(1, 2), (3, u64::MAX)];
    status.troubles = vec![error()];
    let tablet = |reply| Ok(Response::Tablet(reply));
    let control = |reply| Ok(Response::Control(reply));
    let core = |reply| Ok(Response::Core(reply));
    vec![
        tablet(TabletReply::Get(Lookup::Committed(Some(random.bytes(3000))))),
        tablet(TabletReply::Get(Lookup::Own(None))),
        tablet(TabletReply::GetMany(vec![None, Some(Vec::new()), Some(random.bytes(20))])),
        tablet(TabletReply::CommitOne(CommitResult::Committed(Timestamp(random.next())))),
        tablet(TabletReply::CommitOne(CommitResult::Locked(list(random, write)))),
        tablet(TabletReply::Prepare(Timestamp(random.next()))),
        tablet(TabletReply::GetOutcome(Outcome::Committed(Timestamp(9)))),
        tablet(TabletReply::GetOutcome(Outcome::Prepared(Timestamp(9)))),
        tablet(TabletReply::GetOutcome(Outcome::Unknown)),
        tablet(TabletReply::GetOwnership((Some(ownership()), Timestamp(7)))),
        tablet(TabletReply::ReadPage(Page {
            writes: list(random, write),
            next: Some(random.bytes(9)),
            at: Timestamp(7),
        })),
        tablet(TabletReply::ScanRange(vec![(random.bytes(9), random.bytes(20))])),
        tablet(TabletReply::Flush(())),
        Ok(Response::Fragment(FragmentReply::ReadShort(Some(vec![batch(random, 2)])))),
        Ok(Response::Fragment(FragmentReply::ValidateReads(true))),
        control(ControlReply::AllocateEpoch(Epoch { at: Timestamp(9), catalog: 4 })),
        control(ControlReply::GetCatalogVersion(4)),
        control(ControlReply::LoadCatalog(Arc::new(Catalog::bootstrap(3)))),
        control(ControlReply::ChangeTopology(topology())),
        core(CoreReply::Ping(Some(Arc::new(Topology::single("a", 2))))),
        core(CoreReply::CancelSession(true)),
        core(CoreReply::FindEnded(vec![TransactionId(random.next())])),
        core(CoreReply::GetWaits(vec![WaitsFor {
            serial: u64::MAX,
            waiter: TransactionId(2),
            holder: TransactionId(1),
        }])),
        core(CoreReply::GetStatus(Box::new(status))),
        Err(error()),
        Ok(Response::Multi(MultiReply::FetchUpdates(Proto(multi::FetchReply {
            summary: Some(applied()),
            operations: vec![operation()],
            ..Default::default()
        })))),
    ]
}

pub(super) fn error() -> Error {
    let cause = Error::internal("the cause").with_cause(std::io::Error::other("its cause"));
    Error::new(SqlState::UNIQUE_VIOLATION, "duplicate key")
        .with_detail("detail")
        .with_hint("Hint.")
        .with_context("COPY t, line 3")
        .with_position(12)
        .with_table("public", "t")
        .with_column("c")
        .with_constraint("t_pkey")
        .with_data_type("int4")
        .with_key(&[0, 1, 255])
        .with_row(77)
        .with_effect(Effect::Unknown)
        .with_stale_snapshot()
        .with_cause(cause)
}

pub fn summary() -> Summary {
    let measured = Measured {
        rows: 5,
        busy_nanos: 6,
        first_row_nanos: 0,
        runs: 7,
        usage: Usage { memory_bytes: 8, disk_bytes: u64::MAX, parts: 9 },
    };
    let below = Measurements { operators: vec![measured; 3], ..Measurements::default() };
    let sent = Sent { node: NodeId(1), shard: ShardId(2), fragments: 3, rows: 4, bytes: 5, busy_nanos: 6 };
    Summary {
        rows: 1,
        wrote: true,
        remote: vec![Write { key: b"k".to_vec(), kind: WriteKind::Delete }],
        writers: vec![TabletId(2)],
        locked: true,
        moved: Some(Timestamp(3)),
        skipped: Vec::new(),
        measured: Measurements {
            operators: vec![measured],
            sources: vec![Measurements::default(), below],
            tablets: Measurements::of_fragment(TabletId(7), sent, vec![measured]).tablets,
        },
        setting_changes: vec![SettingChange { name: "a.b".into(), value: "c".into(), local: true }],
    }
}

/// A catalog with a table, and a scan of it.
#[cfg(test)]
pub(super) fn scan() -> (Catalog, Node) {
    let mut catalog = Catalog::bootstrap(2);
    let (id, schema, storage) = (TableId(catalog.next_oid()), crate::base::ids::SchemaId(2201), catalog.next_storage());
    let table = crate::catalog::Table::new(id, schema, "t", crate::catalog::SQL_KEYSPACE, storage);
    let table = crate::catalog::Table { version: 3, ..table };
    catalog.put_table(table.clone());
    (catalog, Node::Scan(crate::sql::plan::Scan::whole(Arc::new(table), Vec::new(), false)))
}

pub(super) fn span() -> crate::txn::Span {
    let [low, high] = [1, 500].map(|bucket| crate::base::position::Intervals::bucket(PartitionId(bucket)));
    crate::txn::Span { keyspace: crate::catalog::SQL_KEYSPACE, positions: low.union(&high) }
}

pub(super) fn ownership() -> Ownership {
    let mut ownership = Ownership::default();
    ownership.prepare(TabletId(1), span().keyspace, &Catalog::bootstrap(2), Timestamp::MIN);
    ownership.set_closed(Some(span()));
    ownership
}

pub fn decode_function(bytes: &[u8]) -> Result<Function> {
    Function::read(&mut Reader::new(bytes, None))
}

pub fn encode_function(function: Function) -> Vec<u8> {
    let mut bytes = Vec::new();
    function.write(&mut Writer::new(&mut bytes, None));
    bytes
}
