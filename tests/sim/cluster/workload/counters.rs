//! Hot rows: in bursts, all clients increment one counter, so that most build on a version that is not durable yet.
//!
//! No two increments return the same value, none returns a value that was known to be reached when it began, and the counter never
//! exceeds the increments that were not refused. A conditional UPDATE that changes nothing also tells that a value is reached.

use super::{Tables, Told, number, read};
use crate::cluster::{client::Client, trace::Trace};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

const BURST_MICROS: u64 = 80_000;
const BURST_SPREAD_MICROS: u64 = 2_000;

#[derive(Default)]
pub struct Counters([Counter; 2]);

#[derive(Default)]
struct Counter {
    returned: RefCell<BTreeSet<i64>>,
    /// The greatest value that a client has learned of.
    reached: Cell<i64>,
    /// Increments that have begun and were not refused.
    possible: Cell<i64>,
}

pub fn setup(tables: Tables) -> Vec<String> {
    vec![tables.create("counters", "k", "n BIGINT", "1"), "INSERT INTO counters VALUES (0, 0), (1, 0)".into()]
}

impl Counters {
    /// Waits for the next burst, and runs one statement in it.
    pub async fn step(&self, client: &mut Client, trace: &Trace) {
        let now = client.env.now().as_micros() as u64;
        let pause = BURST_MICROS - now % BURST_MICROS + client.random.below(BURST_SPREAD_MICROS);
        client.env.sleep(Duration::from_micros(pause)).await;
        let key = (now / BURST_MICROS) as usize % self.0.len();
        let (counter, reached) = (&self.0[key], self.0[key].reached.get());
        let text = match client.random.below(8) {
            0..3 => format!("UPDATE counters SET n = n + 1 WHERE k = {key} AND n <= {reached} RETURNING n"),
            3 => format!(
                "INSERT INTO counters VALUES ({key}, 0) ON CONFLICT (k) DO UPDATE SET n = counters.n + 1 RETURNING n"
            ),
            // With a subquery it has no program, and locks the row.
            4 => format!("UPDATE counters SET n = n + (SELECT count(*)) WHERE k = {key} RETURNING n"),
            _ => format!("UPDATE counters SET n = n + 1 WHERE k = {key} RETURNING n"),
        };
        counter.possible.update(|count| count + 1);
        let answer = client.run(&text).await;
        let value = answer.as_ref().ok().and_then(|(rows, _)| rows.first()).map(|row| number(row, 0));
        if value.is_none() && Told::of(&answer) != Told::Unknown {
            counter.possible.update(|count| count - 1);
        }
        if let Some(value) = value {
            trace.count("increments", 1);
            if !counter.returned.borrow_mut().insert(value) {
                trace.violation(format!("two increments of counter {key} have returned {value}"));
            }
            counter.check(value, reached + 1, trace);
        }
        if answer.is_ok() {
            trace.count("increments of no row", u64::from(value.is_none()));
            counter.reached.update(|known| known.max(value.unwrap_or(reached + 1)));
        }
    }

    /// Compares the counters with what their clients were told.
    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        for (key, counter) in self.0.iter().enumerate() {
            let least = counter.reached.get();
            let rows = read(client, &format!("SELECT n FROM counters WHERE k = {key}")).await;
            let value = rows.first().map_or(-1, |row| number(row, 0));
            counter.check(value, least, trace);
            counter.reached.update(|known| known.max(value));
        }
    }
}

impl Counter {
    fn check(&self, value: i64, least: i64, trace: &Trace) {
        if value < least {
            trace.violation(format!("a counter has gone back: it is {value} instead of at least {least}"));
        }
        if value > self.possible.get() {
            trace.violation(format!("a counter is {value} after {} increments", self.possible.get()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Simulation;

    #[test]
    fn a_counter_that_is_too_low_or_too_high_is_caught() {
        for (value, violations) in [(2, 1), (3, 0), (5, 0), (6, 1)] {
            let trace = Trace::new(Simulation::new(1).clone());
            Counter { possible: Cell::new(5), ..Counter::default() }.check(value, 3, &trace);
            assert_eq!(trace.take().1.len(), violations, "{value}");
        }
    }
}
