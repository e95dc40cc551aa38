//! The order of last-write-wins writes at overlapping quorums.
//!
//! Clients overwrite a few rows without reading them, each time on a new connection, so that no session token orders the writes.
//! No read may return a write after another one that began later has been acknowledged, whatever the clocks of the nodes say.

use super::{Tables, Told, number, read};
use crate::cluster::{client::Client, trace::Trace};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};

const KEYS: u64 = 4;

/// A write, or a delete, that may have taken effect.
struct Write {
    value: Option<i64>,
    began: Duration,
    acknowledged: Option<Duration>,
}

/// The writes of each row, by a number of their own.
#[derive(Default)]
pub struct RealTime(RefCell<BTreeMap<(u64, i64), Write>>);

pub fn setup(tables: Tables) -> String {
    let plain = tables.create("multi_ordered", "k", "v BIGINT", "2");
    match plain.strip_suffix(')').filter(|_| tables != Tables::Default) {
        Some(open) => format!("{open}, replication = 'multi')"),
        None => format!("{plain} WITH (replication = 'multi')"),
    }
}

impl RealTime {
    /// Writes a row twice in quick succession, before a push can reach every replica, and reads it. `numbers` are unique.
    pub async fn step(&self, numbers: [i64; 2], client: &mut Client, trace: &Trace) {
        let key = client.random.below(KEYS);
        for number in numbers {
            client.disconnect();
            let value = (!client.random.one_in(6)).then_some(number);
            self.write((key, number), value, client).await;
        }
        let began = client.env.now();
        if let Ok((rows, _)) = client.run(&format!("SELECT v FROM multi_ordered WHERE k = {key}")).await {
            self.check_read(key, rows.first().map(|row| number(row, 0)), began, trace);
        }
    }

    async fn write(&self, id: (u64, i64), value: Option<i64>, client: &mut Client) {
        let (key, began) = (id.0, client.env.now());
        let statement = match value {
            Some(value) => {
                format!(
                    "INSERT INTO multi_ordered VALUES ({key}, {value}) ON CONFLICT (k) DO UPDATE SET v = excluded.v"
                )
            }
            None => format!("DELETE FROM multi_ordered WHERE k = {key}"),
        };
        self.0.borrow_mut().insert(id, Write { value, began, acknowledged: None });
        let answer = client.run(&statement).await;
        let mut writes = self.0.borrow_mut();
        if Told::of(&answer) == Told::NotDone || answer.as_ref().is_ok_and(|(_, tag)| tag == "DELETE 0") {
            writes.remove(&id);
        } else if answer.is_ok() {
            writes.insert(id, Write { value, began, acknowledged: Some(client.env.now()) });
        }
    }

    fn check_read(&self, key: u64, found: Option<i64>, began: Duration, trace: &Trace) {
        let all = self.0.borrow();
        let writes = || all.range((key, i64::MIN)..=(key, i64::MAX)).map(|(_, write)| write);
        // No time passes between an answer and the client's next statement.
        let earlier = writes().filter(|write| write.acknowledged.is_some_and(|at| at <= began));
        let last = earlier.max_by_key(|write| write.began);
        let is_replaced = |write: &Write| write.acknowledged.zip(last).is_some_and(|(at, last)| at <= last.began);
        trace.count("multi-leader reads in order", 1);
        if (found.is_some() || last.is_some()) && writes().filter(|write| write.value == found).all(is_replaced) {
            let lost = last.map(|write| write.value);
            trace.violation(format!("a later write has lost: multi-leader row {key} is {found:?} after {lost:?}"));
        }
    }

    /// Reads all rows in the end.
    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        for key in 0..KEYS {
            let began = client.env.now();
            let rows = read(client, &format!("SELECT v FROM multi_ordered WHERE k = {key}")).await;
            self.check_read(key, rows.first().map(|row| number(row, 0)), began, trace);
        }
    }
}
