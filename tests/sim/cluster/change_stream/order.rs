//! Transactions whose changes follow from their numbers, and the check that a stream has exactly those, in their order.

use crate::cluster::{client::Client, commit_tests::Told, connection::Failure};
use distdb::{
    base::{generate::Random, value::Value},
    coordinator::changes::Event,
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

/// The keys of a transaction are its number plus multiples of 1,000, so they lie in several partitions.
pub const TABLE: &str = "CREATE TABLE IF NOT EXISTS steps (k INT PRIMARY KEY, u INT UNIQUE)
    PARTITION BY RANGE (k) WITH (bounds = '{2000}')";
const TRANSACTIONS_MAX: i64 = 1000;

/// The statements of a transaction, and the changes that it must be sent with.
fn script(number: i64) -> (Vec<String>, Vec<String>) {
    let (mut random, mut rows) = (Random::new(number as u64, 0), BTreeMap::new());
    let (mut statements, mut changes) = (vec!["BEGIN".to_owned()], Vec::new());
    for step in 0..2 + random.below(7) as i64 {
        let [k, other] = [(); 2].map(|()| number + TRANSACTIONS_MAX * random.below(4) as i64);
        let u = number + TRANSACTIONS_MAX * step;
        let (statement, change) = match (rows.get(&k).copied(), random.below(5)) {
            (_, 0) if step > 0 => (format!("SELECT pg_logical_emit_message(true, 'steps', '{u}')"), format!("'{u}'")),
            (None, _) => {
                rows.insert(k, u);
                (format!("INSERT INTO steps VALUES ({k}, {u})"), format!("_ to {k},{u}"))
            }
            (Some(old), 1) => {
                statements.push(format!("SAVEPOINT s; UPDATE steps SET u = -u WHERE k = {k}; ROLLBACK TO s"));
                rows.remove(&k);
                (format!("DELETE FROM steps WHERE k = {k}"), format!("{k},{old} to _"))
            }
            (Some(old), 2 | 3) if !rows.contains_key(&other) => {
                rows.remove(&k);
                rows.insert(other, old);
                (format!("UPDATE steps SET k = {other} WHERE k = {k}"), format!("{k},{old} to {other},{old}"))
            }
            (Some(old), _) => {
                rows.insert(k, u);
                (format!("UPDATE steps SET u = {u} WHERE k = {k}"), format!("{k},{old} to {k},{u}"))
            }
        };
        statements.push(statement);
        changes.push(change);
    }
    (statements, changes)
}

/// Runs the transactions one after the other, and notes what it is told of each.
pub async fn run(mut client: Client, told: Rc<RefCell<Vec<Told>>>, is_over: Rc<Cell<bool>>) {
    for number in (0..TRANSACTIONS_MAX).take_while(|_| !is_over.get()) {
        let mut outcome = Told::Done;
        for statement in script(number).0 {
            client.env.sleep(Duration::from_millis(client.random.below(100))).await;
            if client.run(&statement).await.is_err() {
                outcome = Told::NotDone;
                break;
            }
        }
        if outcome == Told::Done {
            outcome = match client.run("COMMIT").await {
                Ok(_) => Told::Done,
                Err(Failure::Refused(..)) => Told::NotDone,
                Err(Failure::Unknown(_)) => Told::Unknown,
            };
        }
        told.borrow_mut().push(outcome);
        if outcome != Told::Done || client.random.one_in(4) {
            client.disconnect();
        }
    }
}

/// What a stream has sent of these transactions.
#[derive(Default)]
pub struct OrderCheck {
    changes: Vec<String>,
    number: Option<i64>,
    sent: BTreeSet<i64>,
}

impl OrderCheck {
    /// Returns the problem of a transaction that the event ends.
    pub fn apply(&mut self, event: &Event) -> Option<String> {
        let integer = |value: &Value| value.as_integer().expect("an integer");
        let show = |row: &Option<Vec<Value>>| {
            row.as_ref().map_or("_".into(), |row| format!("{},{}", integer(&row[0]), integer(&row[1])))
        };
        match event {
            Event::Row { table, old, new } if table.name == "steps" => {
                self.number = old.as_ref().or(new.as_ref()).map(|row| integer(&row[0]) % TRANSACTIONS_MAX);
                self.changes.push(format!("{} to {}", show(old), show(new)));
            }
            Event::Message { content, .. } => self.changes.push(format!("'{}'", String::from_utf8_lossy(content))),
            Event::Commit(_) => {
                let (changes, number) = (std::mem::take(&mut self.changes), self.number.take()?);
                let expected = script(number).1;
                if !self.sent.insert(number) || changes != expected {
                    return Some(format!("transaction {number} is out of order: {changes:?} for {expected:?}"));
                }
            }
            _ => {}
        }
        None
    }

    /// The transactions that were sent although they failed, or the reverse.
    pub fn compare(&self, told: &[Told]) -> Vec<String> {
        Told::compare(told, &Vec::from_iter(self.sent.iter().map(|number| vec![*number, 1])), 1)
    }
}
