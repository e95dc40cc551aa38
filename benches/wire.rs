//! What does it cost to put into bytes what one node sends another, and to take it out again?
//!
//! `cargo bench -p distdb-sim --bench wire` measures; run as a test it does the same a few times, so that it does not rot. What comes out
//! is compared with what went in.

use distdb::{
    Result,
    base::{
        batch::Batch,
        ids::{TableId, TransactionId},
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::Catalog,
    rpc::{
        FragmentRequest, Request, calls,
        codec::{self, Message},
    },
    sql::{self, expr::Context, plan::Node, statement::Body},
    txn::{Expected, ReadView, TableUse},
};
use distdb_sim::any_bytes;
use std::{hint::black_box, sync::Arc, time::Instant};

/// A single write of a transaction: 20 bytes of key, 200 of value.
fn point_write() -> Request {
    Request::of(calls::BufferWrites {
        transaction: TransactionId(1 << 60),
        snapshot: Timestamp(1 << 60),
        statement: 3,
        writes: vec![Write { key: vec![7; 20], kind: WriteKind::Put(vec![9; 200]) }],
        tables: vec![TableUse::new(TableId(20_000), 4)].into(),
        lock_timeout: None,
        expected: Expected::Nothing,
    })
}

/// 1024 rows of six columns, some of them NULL.
fn batch() -> Batch {
    let kinds =
        [TypeKind::Int8, TypeKind::Int4, TypeKind::Float8, TypeKind::Text, TypeKind::Timestamptz, TypeKind::Bool];
    let mut batch = Batch::new(kinds.map(DataType::of));
    for row in 0..1024i32 {
        batch.push_row([
            Value::Int8(i64::from(row) << 32),
            if row % 10 == 0 { Value::Null } else { Value::Int4(row) },
            Value::Float8(f64::from(row) / 3.0),
            Value::text(format!("the text of row {row}")),
            Value::Timestamptz(i64::from(row) * 1_000_000),
            Value::Bool(row % 2 == 0),
        ]);
    }
    batch
}

/// The part of a statement that goes to the cores that hold the rows.
fn fragment(statement: &str, catalog: &Catalog) -> Result<FragmentRequest> {
    let parsed = sql::parse::script(statement)?;
    let body = any_bytes::prepare(&parsed[0], catalog)?.body;
    let input = match &body {
        Body::Query(node) => gathered(node).expect("a part that runs where the rows are"),
        Body::Update(update) => update.input.input.clone(),
        _ => panic!("{statement} has no fragment"),
    };
    let context = Arc::new(Context { parameters: vec![Value::Int4(5)], ..Context::default() });
    let view = ReadView::at(Timestamp(1 << 60));
    let positions = Default::default();
    Ok(FragmentRequest {
        plan: input,
        context,
        view,
        positions,
        modify: None,
        watched: false,
        in_background: false,
        time_left: None,
    })
}

fn gathered(node: &Node) -> Option<Arc<Node>> {
    match node {
        Node::Gather(gather) => Some(gather.input.clone()),
        _ => node.inputs().into_iter().find_map(gathered),
    }
}

fn measure<T: Message>(what: &str, message: &T, catalog: &Arc<Catalog>, rounds: u32) -> Result<T> {
    let mut bytes = Vec::new();
    let begin = Instant::now();
    for _ in 0..rounds {
        bytes.clear();
        codec::encode(black_box(message), Some(catalog), &mut bytes)?;
    }
    let encoded = begin.elapsed().as_nanos() as f64 / f64::from(rounds);
    let begin = Instant::now();
    for _ in 0..rounds {
        black_box(codec::decode::<T>(black_box(&bytes), Some(catalog))?);
    }
    let decoded = begin.elapsed().as_nanos() as f64 / f64::from(rounds);
    println!("{what:<40} {:>7} bytes, {encoded:>9.1} ns to encode, {decoded:>9.1} ns to decode", bytes.len());
    codec::decode(&bytes, Some(catalog))
}

fn main() -> Result<()> {
    let measured = std::env::args().any(|argument| argument == "--bench");
    let rounds = if measured { 200_000 } else { 10 };
    let catalog = Arc::new(any_bytes::catalog());
    let Request::Tablet(calls::TabletRequest::BufferWrites(calls::BufferWrites { writes, .. })) =
        measure("a write of 200 bytes", &point_write(), &catalog, rounds * 10)?
    else {
        panic!("a write became something else");
    };
    assert_eq!(writes[0].value(), Some(&[9; 200][..]));
    let sent = batch();
    let arrived = measure("a batch of 1024 rows, 6 columns", &sent, &catalog, rounds / 10)?;
    assert_eq!(format!("{arrived:?}"), format!("{sent:?}"));
    for (what, statement) in [
        (
            "a fragment that aggregates",
            "SELECT b, count(*), sum(c), max(d) FROM t WHERE a > $1 AND b <> 'x' GROUP BY b",
        ),
        ("a fragment that reads a row to change", "UPDATE t SET a = a + 1 WHERE id = $1"),
    ] {
        let sent = fragment(statement, &catalog)?;
        let arrived = measure(what, &sent, &catalog, rounds)?;
        assert_eq!(format!("{:?}", arrived.plan), format!("{:?}", sent.plan));
    }
    Ok(())
}
