//! Transactions that stay open for seconds, on a table with a trigger and an index that comes and goes.
//!
//! Each one inserts its entries one by one, with pauses that outlast time-outs, and the trigger copies them to a second table. It must
//! see all of its entries whenever it looks. In the end both tables have all of them or none.

use super::{Tables, Told, number, read};
use crate::cluster::{client::Client, connection::Failure, trace::Trace};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};

/// The entries of each transaction.
const ENTRIES: i64 = 4;
const PAUSE_MILLIS_MAX: u64 = 4000;

/// What clients were told of their transactions.
#[derive(Default)]
pub struct Ledgers {
    told: RefCell<BTreeMap<i64, Told>>,
}

/// Statements that make the tables and the trigger; they may be repeated.
pub fn setup(tables: Tables) -> Vec<String> {
    vec![
        tables.create("entries", "id", "batch INT", "1000"),
        tables.create("copies", "id", "batch INT", "2000"),
        "CREATE OR REPLACE FUNCTION copy_entry() RETURNS trigger LANGUAGE plpgsql AS \
         $$BEGIN INSERT INTO copies VALUES (NEW.id, NEW.batch); RETURN NULL; END$$"
            .into(),
        "CREATE OR REPLACE TRIGGER copy_entry AFTER INSERT ON entries FOR EACH ROW EXECUTE FUNCTION copy_entry()"
            .into(),
    ]
}

impl Ledgers {
    /// Runs one transaction, or changes the schema.
    pub async fn step(&self, batch: i64, client: &mut Client, trace: &Trace) {
        let change = match client.random.below(12) {
            0 => "CREATE INDEX IF NOT EXISTS entries_by_batch ON entries (batch)",
            1 => "DROP INDEX IF EXISTS entries_by_batch",
            _ => {
                let told = record(batch, client, trace).await;
                self.told.borrow_mut().insert(batch, told);
                return client.disconnect();
            }
        };
        // The check allows for either outcome.
        let _ = client.run(change).await;
    }

    /// Compares both tables with what clients were told.
    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let mut found: [BTreeMap<i64, i64>; 2] = Default::default();
        for (table, found) in ["entries", "copies"].into_iter().zip(&mut found) {
            let rows = read(client, &format!("SELECT batch, count(*) FROM {table} GROUP BY batch")).await;
            found.extend(rows.iter().map(|row| (number(row, 0), number(row, 1))));
        }
        for (batch, told) in &*self.told.borrow() {
            let counts = found.each_ref().map(|found| found.get(batch).copied().unwrap_or(0));
            if counts != [0; 2] && counts != [ENTRIES; 2] {
                trace.violation(format!("{}: batch {batch} is committed in part: {counts:?}", client.who()));
            } else if !told.allows(counts[0] > 0) {
                trace.violation(format!("{}: batch {batch} has {counts:?} rows, but was {told:?}", client.who()));
            }
        }
    }
}

async fn record(batch: i64, client: &mut Client, trace: &Trace) -> Told {
    if client.run("BEGIN").await.is_err() {
        return Told::NotDone;
    }
    let first = batch * ENTRIES;
    for entry in 0..ENTRIES {
        if client.run(&format!("INSERT INTO entries VALUES ({}, {batch})", first + entry)).await.is_err() {
            return Told::NotDone;
        }
        if client.random.one_in(3) {
            client.env.sleep(Duration::from_millis(client.random.below(PAUSE_MILLIS_MAX))).await;
        }
        if client.random.one_in(6) {
            let count = format!("SELECT count(*) FROM entries WHERE id BETWEEN {first} AND {}", first + entry);
            let Ok((rows, _)) = client.run(&count).await else { return Told::NotDone };
            if number(&rows[0], 0) != entry + 1 {
                trace.violation(format!("{}: batch {batch} misses its own entries: {rows:?}", client.who()));
            }
        }
    }
    match client.run("COMMIT").await {
        Ok((_, tag)) if tag == "COMMIT" => Told::Done,
        Ok(_) | Err(Failure::Refused(..)) => Told::NotDone,
        Err(Failure::Unknown(_)) => Told::Unknown,
    }
}
