//! Key-value transactions that book rooms. Each reads all entries of a room, and writes one of them if none exists.
//!
//! Two bookings of a room write different keys, so snapshot isolation lets both commit. Only the locks on the absent keys prevent
//! this write skew, and no later transaction hides it. In some runs the entries of two desks are rows of an ordinary table.

use super::{Tables, Told, read};
use crate::cluster::{client::Client, trace::Trace};
use distdb::{
    base::{locking::KeyLock, value::Value},
    coordinator::{
        Coordinator, LockStrategy, Principal, RecordKey, RecordOptions, TableName, TransactionHandle,
        TransactionOptions,
        rows::{RowCall, RowOperation, RowSet, parse_text},
    },
    env::{Env, TaskClass, signal::oneshot},
    error::{Effect, Result},
};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

const NAMESPACE: &str = "bookings";
/// The namespace, and the ordinary table.
const TABLES: [&str; 2] = ["kv.bookings", "public.bookings"];
/// The entries of a room have these partition keys, and the room as their clustering key.
const DESKS: [&str; 3] = ["east", "north", "west"];
/// All clients want the same room for so long.
const ROOM_TIME: Duration = Duration::from_millis(80);

/// What each attempt was told, by its ticket.
#[derive(Clone, Default)]
pub struct Bookings(Rc<RefCell<BTreeMap<i64, Told>>>);

pub fn setup(tables: Tables, with_rows: bool) -> Vec<String> {
    let placement = match tables {
        Tables::Default => "HASH (partition_key) WITH (partitions = 6)",
        Tables::Range => "RANGE (partition_key) WITH (bounds = '{m,t}')",
        Tables::Ring => "HASH (partition_key) WITH (partitioning = 'ring', partitions_per_node = 2)",
    };
    let columns = "partition_key text, clustering_key text, value text, PRIMARY KEY (partition_key, clustering_key)";
    let create = |table: &&str| {
        [
            format!("CREATE TABLE IF NOT EXISTS {table} ({columns}) PARTITION BY {placement}"),
            format!("CREATE INDEX IF NOT EXISTS bookings_by_desk ON {table} (distdb_field(value, 'desk'))"),
        ]
    };
    TABLES[..=usize::from(with_rows)].iter().flat_map(create).collect()
}

fn is_row(desk: usize, with_rows: bool) -> bool {
    with_rows && desk > 0
}

struct Attempt {
    ticket: i64,
    room: String,
    desk: usize,
    lock_strategy: LockStrategy,
    lock: KeyLock,
    with_rows: bool,
    /// Between the reads and the commit.
    pause: Duration,
}

impl Bookings {
    pub async fn step(&self, ticket: i64, with_rows: bool, client: &mut Client, trace: &Trace) {
        let Some(door) = client.any_door() else { return };
        let (lock_strategy, lock) = match client.random.below(4) {
            0 => (LockStrategy::TwoPhase, KeyLock::None),
            1 => (LockStrategy::Optimistic, KeyLock::Exclusive),
            2 if with_rows => (LockStrategy::Optimistic, KeyLock::Shared),
            _ => (LockStrategy::Optimistic, KeyLock::None),
        };
        let room = format!("{:08}", client.env.now().as_millis() / ROOM_TIME.as_millis());
        let (desk, pause) = (client.random.below(3) as usize, Duration::from_millis(client.random.below(40)));
        let attempt = Attempt { ticket, room, desk, lock_strategy, lock, with_rows, pause };
        let ((done, ended), bookings, trace, env) = (oneshot::<()>(), self.clone(), trace.clone(), door.env.clone());
        let booking = async move {
            let outcome = bookings.book(&door.env, &door.coordinator, &attempt).await;
            let line = format!("ticket {ticket} for room {} at {}: {outcome:?}", attempt.room, DESKS[desk]);
            match outcome {
                Err(error) if error.state().as_str().starts_with("XX") => trace.violation(line),
                _ => trace.note(line),
            }
            drop(done);
        };
        env.spawn(TaskClass::Query, booking).detach();
        ended.await;
    }

    /// False if the room was taken.
    async fn book(&self, env: &Env, coordinator: &Coordinator, attempt: &Attempt) -> Result<bool> {
        self.0.borrow_mut().insert(attempt.ticket, Told::NotDone);
        let options = TransactionOptions::default().with_lock_strategy(attempt.lock_strategy);
        let transaction = coordinator.records().begin(options).await?;
        let is_free = write_if_free(&transaction, attempt).await;
        if !matches!(is_free, Ok(true)) {
            drop(transaction.abort());
            return is_free;
        }
        env.sleep(attempt.pause).await;
        self.0.borrow_mut().insert(attempt.ticket, Told::Unknown);
        let committed = transaction.commit().await;
        let told = match &committed {
            Ok(_) => Told::Done,
            Err(error) if error.effect() == Effect::NotDone => Told::NotDone,
            Err(_) => Told::Unknown,
        };
        self.0.borrow_mut().insert(attempt.ticket, told);
        committed.map(|_| true)
    }

    pub async fn check(&self, with_rows: bool, client: &mut Client, trace: &Trace) {
        let all =
            if with_rows { "(SELECT * FROM kv.bookings UNION ALL SELECT * FROM public.bookings) b" } else { TABLES[0] };
        let twice = format!("SELECT clustering_key FROM {all} GROUP BY 1 HAVING count(*) > 1");
        for room in read(client, &twice).await {
            trace.violation(format!("{}: room {room:?} is booked twice", client.who()));
        }
        let mut tickets = Vec::new();
        for (number, desk) in DESKS.into_iter().enumerate() {
            let table = TABLES[usize::from(is_row(number, with_rows))];
            let select = format!("SELECT distdb_field(value, 'ticket') FROM {table}");
            let by_key = read(client, &format!("{select} WHERE partition_key = '{desk}' ORDER BY 1")).await;
            let by_index =
                read(client, &format!("{select} WHERE distdb_field(value, 'desk') = '{desk}' ORDER BY 1")).await;
            if format!("{by_key:?}") != format!("{by_index:?}") {
                trace.violation(format!("{}: the index has other bookings at {desk} than the table", client.who()));
            }
            tickets.extend(by_key.iter().filter_map(|row| match &row[0] {
                Value::Text(ticket) => ticket.parse::<i64>().ok(),
                _ => None,
            }));
        }
        trace.count("rooms booked", tickets.len() as u64);
        for (ticket, told) in &*self.0.borrow() {
            let is_there = tickets.contains(ticket);
            if !told.allows(is_there) {
                let message = format!("ticket {ticket} is there: {is_there}, and its client was told {told:?}");
                trace.violation(format!("{}: {message}", client.who()));
            }
        }
    }
}

async fn write_if_free(transaction: &TransactionHandle, attempt: &Attempt) -> Result<bool> {
    let key = |desk: usize| RecordKey { partition: DESKS[desk].as_bytes(), clustering: attempt.room.as_bytes() };
    let row_key = |desk: usize| vec![Some(DESKS[desk].to_owned()), Some(attempt.room.clone())];
    // Each desk begins with itself, so locking reads also deadlock.
    for desk in (0..DESKS.len()).map(|step| (attempt.desk + step) % DESKS.len()) {
        let is_taken = match is_row(desk, attempt.with_rows) {
            true => !call_rows(transaction, RowOperation::Get(row_key(desk), attempt.lock)).await?.rows.is_empty(),
            false => transaction.get_locked(NAMESPACE, key(desk), attempt.lock).await?.is_some(),
        };
        if is_taken {
            return Ok(false);
        }
    }
    let value = format!(r#"{{"ticket": {}, "desk": "{}"}}"#, attempt.ticket, DESKS[attempt.desk]);
    if is_row(attempt.desk, attempt.with_rows) {
        let (key, columns) = (row_key(attempt.desk), vec![("value".to_owned(), Some(value))]);
        return call_rows(transaction, RowOperation::Put { key, columns, parser: parse_text }).await.map(|_| true);
    }
    transaction.write(NAMESPACE, key(attempt.desk), Some(value.into_bytes())).await.map(|()| true)
}

async fn call_rows(transaction: &TransactionHandle, operation: RowOperation) -> Result<RowSet> {
    let (principal, table, options) = (Principal::trusted(), TableName::table(TABLES[1]), RecordOptions::default());
    transaction.call_rows(RowCall { principal, origin: ("simulation", None), table, operation, options }).await
}
