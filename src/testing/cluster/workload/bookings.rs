//! Key-value transactions that book rooms. Each reads all entries of a room, and writes one of them if none exists.
//!
//! Two bookings of a room write different keys, so snapshot isolation lets both commit. Only the locks on the absent keys prevent
//! this write skew, and no later transaction hides it.

use super::{Tables, Told, read};
use crate::{
    base::value::Value,
    coordinator::{Coordinator, LockStrategy, RecordKey, TransactionHandle, TransactionOptions},
    env::{Env, TaskClass, signal::oneshot},
    error::{Effect, Result},
    testing::cluster::{client::Client, trace::Trace},
};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

const NAMESPACE: &str = "bookings";
/// The entries of a room have these partition keys, and the room as their clustering key.
const DESKS: [&str; 3] = ["east", "north", "west"];
/// All clients want the same room for so long.
const ROOM_TIME: Duration = Duration::from_millis(80);

/// What each attempt was told, by its ticket.
#[derive(Clone, Default)]
pub struct Bookings(Rc<RefCell<BTreeMap<i64, Told>>>);

pub fn setup(tables: Tables) -> Vec<String> {
    let placement = match tables {
        Tables::Default => "HASH (partition_key) WITH (partitions = 6)",
        Tables::Range => "RANGE (partition_key) WITH (bounds = '{m,t}')",
        Tables::Ring => "HASH (partition_key) WITH (partitioning = 'ring', partitions_per_node = 2)",
    };
    let columns = "partition_key text, clustering_key text, value text, PRIMARY KEY (partition_key, clustering_key)";
    vec![
        format!("CREATE TABLE IF NOT EXISTS kv.bookings ({columns}) PARTITION BY {placement}"),
        "CREATE INDEX IF NOT EXISTS bookings_by_desk ON kv.bookings (distdb_field(value, 'desk'))".into(),
    ]
}

struct Attempt {
    ticket: i64,
    room: String,
    desk: usize,
    lock_strategy: LockStrategy,
    for_update: bool,
    /// Between the reads and the commit.
    pause: Duration,
}

impl Bookings {
    pub async fn step(&self, ticket: i64, client: &mut Client, trace: &Trace) {
        let Some(door) = client.any_door() else { return };
        let (lock_strategy, for_update) = match client.random.below(4) {
            0 => (LockStrategy::TwoPhase, false),
            other => (LockStrategy::Optimistic, other == 1),
        };
        let room = format!("{:08}", client.env.now().as_millis() / ROOM_TIME.as_millis());
        let (desk, pause) = (client.random.below(3) as usize, Duration::from_millis(client.random.below(40)));
        let attempt = Attempt { ticket, room, desk, lock_strategy, for_update, pause };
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

    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let twice = "SELECT clustering_key FROM kv.bookings GROUP BY 1 HAVING count(*) > 1";
        for room in read(client, twice).await {
            trace.violation(format!("{}: room {room:?} is booked twice", client.who()));
        }
        let mut tickets = Vec::new();
        for desk in DESKS {
            let select = "SELECT distdb_field(value, 'ticket') FROM kv.bookings";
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
    // Each desk begins with itself, so locking reads also deadlock.
    for desk in (0..DESKS.len()).map(|step| (attempt.desk + step) % DESKS.len()) {
        if transaction.get(NAMESPACE, key(desk), attempt.for_update).await?.is_some() {
            return Ok(false);
        }
    }
    let value = format!(r#"{{"ticket": {}, "desk": "{}"}}"#, attempt.ticket, DESKS[attempt.desk]);
    transaction.write(NAMESPACE, key(attempt.desk), Some(value.into_bytes())).await.map(|()| true)
}
