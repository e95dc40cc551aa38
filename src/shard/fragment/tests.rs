//! Fragments over a table on two cores.

use crate::{
    base::{
        batch::Batch,
        ids::{ColumnId, IndexId, SchemaId, StorageId, TableId, TabletId, TransactionId},
        key,
        position::Intervals,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Column, Index, IndexColumn, PrimaryKey, SQL_KEYSPACE, Table},
    rpc::{FragmentRequest, Modify, ModifyKind, Summary, calls},
    shard::{
        Shard,
        tests::{together, together_as},
    },
    sql::{
        expr::Expr,
        modify::Layout,
        plan::{Bound, Node, Scan},
    },
    txn::{Expected, ReadView, Span, TableUse, Wanted},
};
use std::sync::Arc;

fn column(number: u16, name: &str, kind: TypeKind) -> Column {
    Column { not_null: number == 0, ..Column::new(ColumnId(number), name, DataType::of(kind)) }
}

/// `t (id int8 primary key, name text unique, n int4)`, with an index on `n` in falling order.
pub fn table() -> Table {
    let part = |column, descending| IndexColumn { column: ColumnId(column), descending, nulls_first: descending };
    let index = |id, name: &str, part, unique| Index {
        unique,
        constraint: unique,
        ..Index::new(IndexId(id), 20_000 + u32::from(id), name.into(), vec![part])
    };
    Table {
        version: 1,
        columns: vec![
            column(0, "id", TypeKind::Int8),
            column(1, "name", TypeKind::Text),
            column(2, "n", TypeKind::Int4),
        ],
        primary_key: Some(PrimaryKey::new("t_pkey".into(), 20_001, vec![ColumnId(0)])),
        next_index: IndexId(3),

        indexes: vec![index(1, "t_name_key", part(1, false), true), index(2, "t_n_idx", part(2, true), false)],
        ..Table::new(TableId(20_000), SchemaId(2201), "t", SQL_KEYSPACE, StorageId(200))
    }
}

fn literal(value: Value, kind: TypeKind) -> Expr {
    Expr::Literal { value, data_type: DataType::of(kind) }
}

/// No rows.
const NONE: [i64; 0] = [];

fn int8(value: i64) -> Expr {
    literal(Value::Int8(value), TypeKind::Int8)
}

fn int4(value: i32) -> Expr {
    literal(Value::Int4(value), TypeKind::Int4)
}

fn scan(index: u16, bounds: Vec<Bound>, reverse: bool) -> Scan {
    let whole = Scan::whole(Arc::new(table()), vec![0, 1, 2], false);
    Scan { index: IndexId(index), bounds, reverse, ..whole }
}

/// Rows 0 to 499: name `name-<id>`, n = id / 10; every 50th row has NULL for both.
async fn fill(shard: &Shard) -> Timestamp {
    let mut catalog = Catalog::bootstrap(shard.count());
    catalog.put_table(table());
    catalog.advance();
    let catalog = Arc::new(catalog);
    for target in shard.router().cores() {
        shard.router().call_core(target, calls::InstallCatalog { catalog: catalog.clone() }).await.unwrap();
    }
    let (table, keyspace) = (table(), catalog.keyspace(SQL_KEYSPACE).unwrap().clone());
    let layout = Layout::new(&table, &keyspace);
    let mut by_shard: std::collections::BTreeMap<TabletId, Vec<Write>> = Default::default();
    for id in 0..500 {
        let null = id % 50 == 0;
        let name = if null { Value::Null } else { Value::Text(format!("name-{id}").into()) };
        let number = if null { Value::Null } else { Value::Int4(id / 10) };
        for write in layout.insert(&[Value::Int8(i64::from(id)), name, number], 0).unwrap() {
            by_shard.entry(catalog.tablet_of_key(&write.key).unwrap()).or_default().push(write);
        }
    }
    for (target, writes) in by_shard {
        let tables = vec![TableUse::new(table.id, 1)].into();
        let request = calls::CommitOne { snapshot: Timestamp::MAX, writes, tables };
        shard.router().call(target, request).await.unwrap();
    }
    shard.sequencer().now()
}

fn owned_by(shard: &Shard, tablet: TabletId) -> Intervals {
    shard.catalog().keyspace(crate::catalog::SQL_KEYSPACE).unwrap().owned_by(tablet)
}

/// What a fragment puts out on both cores, core by core.
async fn run(shard: &Shard, request: FragmentRequest) -> Vec<(Vec<Batch>, Summary)> {
    let mut outputs = Vec::new();
    for target in shard.router().topology().local_tablets() {
        let request = FragmentRequest { positions: owned_by(shard, target), ..request.clone() };
        let mut stream = shard.fragments().start(target, request).await.unwrap();
        let mut batches = Vec::new();
        while let Some(batch) = stream.next().await.unwrap() {
            batches.push(batch);
        }
        outputs.push((batches, stream.summary()));
    }
    outputs
}

async fn ids(shard: &Shard, scan: Scan, view: ReadView) -> Vec<i64> {
    let request = FragmentRequest {
        plan: Arc::new(Node::Scan(scan)),
        context: Arc::default(),
        view,
        positions: Intervals::default(),
        modify: None,
        watched: false,
        in_background: false,
        time_left: None,
    };
    let mut ids = Vec::new();
    for (batches, _) in run(shard, request).await {
        for batch in batches {
            assert!(batch.columns.iter().all(|column| column.len() == batch.rows));
            ids.extend(batch.columns[0].values().filter_map(|value| value.as_integer()));
        }
    }
    ids.sort_unstable();
    ids
}

#[test]
fn scans_find_rows_by_key_and_by_index() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let view = ReadView::at(fill(&shard).await);
        let by = |index, bounds| ids(&shard, scan(index, bounds, false), view);
        assert_eq!(by(0, vec![]).await, (0..500).collect::<Vec<_>>());
        assert_eq!(ids(&shard, scan(0, vec![], true), view).await.len(), 500);
        assert_eq!(by(0, vec![Bound::Equal(int8(77))]).await, [77]);
        assert_eq!(by(0, vec![Bound::Equal(literal(Value::Null, TypeKind::Int8))]).await, NONE);
        assert_eq!(by(0, vec![Bound::In(vec![int8(5), int8(900), int8(3), int8(5)])]).await, [3, 5]);
        let range = |low, high| vec![Bound::Range { low, high }];
        assert_eq!(by(0, range(Some((int8(495), false)), None)).await, [496, 497, 498, 499]);
        assert_eq!(by(0, range(Some((int8(3), true)), Some((int8(5), false)))).await, [3, 4]);
        assert_eq!(by(1, vec![Bound::Equal(literal(Value::Text("name-42".into()), TypeKind::Text))]).await, [42]);
        assert_eq!(by(2, vec![Bound::Equal(int4(3))]).await, (30..40).collect::<Vec<_>>());
        // In falling order, and NULL stays out of every comparison.
        assert_eq!(by(2, range(None, Some((int4(0), true)))).await, (1..10).collect::<Vec<_>>());
        assert_eq!(by(2, range(Some((int4(49), true)), None)).await, (490..500).collect::<Vec<_>>());
        assert_eq!(by(2, range(None, None)).await.len(), 490);
        assert_eq!(by(2, vec![]).await.len(), 500);
        assert_eq!(by(1, vec![]).await.len(), 500);
        // Each of the two cores gives the first rows of each key, or the last ones.
        for (reverse, ends) in [(false, [30, 70]), (true, [39, 79])] {
            let keys = scan(2, vec![Bound::In(vec![int4(3), int4(7)])], reverse);
            let found = ids(&shard, Scan { rows_per_key: Some(Box::new(int8(1))), ..keys }, view).await;
            assert!(found.len() <= 4 && ends.iter().all(|end| found.contains(end)), "{found:?}");
        }
        // More than the column can hold.
        assert_eq!(by(2, range(None, Some((int8(1 << 40), true)))).await.len(), 490);
        assert_eq!(by(2, range(Some((int8(1 << 40), true)), None)).await, NONE);
    });
}

#[test]
fn changes_write_rows_and_index_entries_and_do_not_see_themselves() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        fill(&shard).await;
        let snapshot = shard.begin_snapshot();
        let transaction = TransactionId(shard.sequencer().next().0);
        let view =
            |statement| ReadView { transaction: Some(transaction), statement, ..ReadView::at(snapshot.timestamp()) };
        let change = |kind, statement, scan: Scan| FragmentRequest {
            plan: Arc::new(Node::Scan(Scan { with_key: true, ..scan })),
            context: Arc::default(),
            view: view(statement),
            positions: Intervals::default(),
            watched: false,
            in_background: false,
            time_left: None,
            modify: Some(Modify {
                table: Arc::new(table()),
                kind,
                transaction,
                statement,
                tables: vec![TableUse::new(TableId(20_000), 1)].into(),
                patience: None,
                may_move: false,
                may_skip: false,
                returning: Some(vec![Expr::Column { position: 0, data_type: DataType::of(TypeKind::Int8) }]),
            }),
        };
        // n := 7 for all; the index on n is changed while nothing of it is read through.
        let update = ModifyKind::Update { assignments: vec![(2, int4(7))] };
        let done = run(&shard, change(update, 1, scan(0, vec![], false))).await;
        assert_eq!(done.iter().map(|(_, summary)| summary.rows).sum::<u64>(), 500);
        assert_eq!(done.iter().flat_map(|(batches, _)| batches).map(|batch| batch.rows).sum::<usize>(), 500);
        assert!(done.iter().all(|(_, summary)| summary.wrote && summary.remote.is_empty()));
        assert_eq!(ids(&shard, scan(2, vec![Bound::Equal(int4(7))], false), view(2)).await.len(), 500);
        assert_eq!(ids(&shard, scan(2, vec![Bound::Equal(int4(7))], false), view(1)).await.len(), 10);
        // Through the index that is changed.
        let update = ModifyKind::Update { assignments: vec![(2, int4(8))] };
        let done = run(&shard, change(update, 2, scan(2, vec![Bound::Equal(int4(7))], false))).await;
        assert_eq!(done.iter().map(|(_, summary)| summary.rows).sum::<u64>(), 500);
        // Rows that are deleted leave entries of the unique index on other cores.
        let done = run(&shard, change(ModifyKind::Delete, 3, scan(0, vec![], false))).await;
        for (_, summary) in done {
            for write in summary.remote {
                let target = shard.catalog().tablet_of_key(&write.key).unwrap();
                let snapshot = snapshot.timestamp();
                let writes = vec![write];
                let request = calls::BufferWrites {
                    transaction,
                    snapshot,
                    statement: 3,
                    writes,
                    tables: Default::default(),
                    lock_timeout: None,
                    expected: Expected::Nothing,
                };
                shard.router().call(target, request).await.unwrap();
            }
        }
        for index in 0..3 {
            assert_eq!(ids(&shard, scan(index, vec![], false), view(4)).await, NONE);
            assert_eq!(ids(&shard, scan(index, vec![], false), ReadView::at(snapshot.timestamp())).await.len(), 500);
        }
    });
}

#[test]
fn a_reader_that_goes_away_stops_the_fragment() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let view = ReadView::at(fill(&shard).await);
        let plan = Arc::new(Node::Scan(scan(0, vec![], false)));
        for round in 0..200 {
            let request = FragmentRequest {
                plan: plan.clone(),
                context: Arc::default(),
                view,
                positions: owned_by(&shard, TabletId(1)),
                modify: None,
                watched: false,
                in_background: false,
                time_left: None,
            };
            let mut stream = shard.fragments().start(TabletId(1), request).await.unwrap();
            if round % 2 == 0 {
                stream.next().await.unwrap();
            }
        }
        let status = shard.router().call_core(crate::base::ids::ShardId(1), calls::GetStatus).await.unwrap();
        assert_eq!(status.fragments, 200);
        while shard.fragments().peer(crate::base::ids::ShardId(1)).unwrap().streams.len() > 0 {
            shard.env().sleep(std::time::Duration::from_millis(1)).await;
        }
    });
}

#[test]
fn a_scan_of_few_rows_waits_until_more_are_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let view = ReadView::at(fill(&shard).await);
        let few = Scan { first_rows: 5, ..scan(0, vec![], false) };
        assert_eq!(ids(&shard, few.clone(), view).await, (0..500).collect::<Vec<_>>());
        // The control has a limit, so its reader is expected to take all rows.
        let limited = Node::Limit { input: Box::new(Node::Scan(few.clone())), limit: Some(int8(100)), offset: None };
        let mut streams = Vec::new();
        for plan in [Node::Scan(few), limited] {
            let request = FragmentRequest {
                plan: Arc::new(plan),
                context: Arc::default(),
                view,
                positions: owned_by(&shard, TabletId(1)),
                modify: None,
                watched: false,
                in_background: false,
                time_left: None,
            };
            let mut stream = shard.fragments().start(TabletId(1), request).await.unwrap();
            assert!(stream.next().await.unwrap().is_some_and(|batch| batch.rows >= 5));
            streams.push(stream);
        }
        while !streams[1].is_ready() {
            shard.env().sleep(std::time::Duration::from_millis(1)).await;
        }
        assert!(!streams[0].is_ready());
    });
}

/// What shows that bytes are sent at all: a plan that is too deep to be read.
#[test]
fn what_cannot_be_read_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    together_as(dir.path().into(), 2, true, |shard| async move {
        let at = fill(&shard).await;
        let mut plan = Node::Scan(scan(0, Vec::new(), false));
        for _ in 0..crate::base::limits::WIRE_DEPTH_MAX {
            plan = Node::Distinct { input: Box::new(plan) };
        }
        let plan = Arc::new(plan);
        let request = FragmentRequest {
            plan: plan.clone(),
            context: Arc::default(),
            view: ReadView::at(at),
            positions: Intervals::default(),
            modify: None,
            watched: false,
            in_background: false,
            time_left: None,
        };
        let error = shard.fragments().start(TabletId(1), request).await.unwrap().next().await.unwrap_err();
        assert_eq!((error.state().as_str(), error.effect()), ("54001", crate::error::Effect::NotDone));
        let reads = vec![crate::rpc::Reread::Scans { plan, context: Arc::default() }];
        let error =
            shard.router().call(TabletId(1), calls::ValidateReads { reads, from: at, to: at }).await.unwrap_err();
        assert_eq!(error.state().as_str(), "54001");
        // The places are free again, and others are served.
        let all = ids(&shard, scan(0, Vec::new(), false), ReadView::at(at)).await;
        assert_eq!(all.len(), 500);
    });
}

/// All writes that are wanted of a partition, page by page, and a time since which others may have come.
async fn pages(shard: &Shard, pid: usize, since: Timestamp) -> (Vec<Write>, Timestamp) {
    let (mut writes, mut at) = (Vec::new(), Timestamp::MAX);
    let positions = shard.catalog().keyspace(SQL_KEYSPACE).unwrap().positions(|own, _| own == pid);
    let mut wanted = Wanted { span: Span { keyspace: SQL_KEYSPACE, positions }, since, from: Vec::new(), until: None };
    loop {
        let page = shard.router().call(TabletId(0), calls::ReadPage { wanted: wanted.clone() }).await.unwrap();
        writes.extend(page.writes);
        at = at.min(page.at);
        match page.next {
            Some(next) => wanted.from = next,
            None => return (writes, at),
        }
    }
}

#[test]
fn a_partition_is_read_with_all_its_indexes_and_then_what_has_changed() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 1, |shard| async move {
        fill(&shard).await;
        let _snapshot = shard.begin_snapshot();
        // Some of it lies in tables, some in memory.
        shard.router().call(TabletId(0), calls::Flush).await.unwrap();
        let (mut all, mut since) = (0, Timestamp::MAX);
        let keyspace = shard.catalog().keyspace(SQL_KEYSPACE).unwrap().clone();
        let pid_of = |key: &[u8]| keyspace.pid_at(&keyspace.partitioner().position_of_key(&table(), key).unwrap());
        for pid in 0..keyspace.partitions().len() {
            let (writes, at) = pages(&shard, pid, Timestamp::MIN).await;
            assert!(writes.iter().all(|write| pid_of(&write.key) == pid));
            assert!(writes.is_sorted_by_key(|write| write.key.clone()));
            (all, since) = (all + writes.len(), since.min(at));
        }
        assert_eq!(all, 3 * 500, "rows, and entries of two indexes");
        let prefix = key::prefix(StorageId(200), IndexId::PRIMARY, Default::default());
        let new = (0..=u8::MAX).map(|last| [&prefix[..], &[b'n', last]].concat()).find(|key| pid_of(key) == 1).unwrap();
        let (gone, _) = pages(&shard, 1, Timestamp::MIN).await;
        let changes = vec![
            Write { key: new, kind: WriteKind::Put(vec![7]) },
            Write { key: gone[0].key.clone(), kind: WriteKind::Delete },
        ];
        let request =
            calls::CommitOne { snapshot: Timestamp::MAX, writes: changes.clone(), tables: Default::default() };
        shard.router().call(TabletId(0), request).await.unwrap();
        let (mut found, _) = pages(&shard, 1, since).await;
        found.sort_by_key(|write| write.kind == WriteKind::Delete);
        assert_eq!(found, changes);
        assert_eq!(pages(&shard, 0, since).await.0, []);
    });
}
