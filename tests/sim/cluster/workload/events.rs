//! Rows inserted several at a time into a table whose schema changes.

use super::{Tables, Told, number, read};
use crate::cluster::{client::Client, connection::Failure, trace::Trace};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Rows of a statement are numbered from its number times this.
const ROWS_MAX: i64 = 8;
/// Values of the column that indexes are made on.
const KINDS: i64 = 4;

#[derive(Default)]
pub struct Events {
    /// By statement: its rows, and what became of them.
    told: RefCell<BTreeMap<i64, (i64, Told)>>,
}

pub fn setup(tables: Tables) -> Vec<String> {
    vec![tables.create("events", "id", "kind INT, note TEXT", "800,4000")]
}

pub fn probes() -> Vec<String> {
    vec!["SELECT count(*) FROM events".into(), "UPDATE events SET note = note WHERE kind = 0".into()]
}

impl Events {
    pub async fn step(&self, statement: i64, client: &mut Client, trace: &Trace) {
        let rows = 1 + client.random.below(ROWS_MAX as u64 - 1) as i64;
        let values = (0..rows).map(|row| {
            let id = statement * ROWS_MAX + row;
            format!("({id}, {}, 'event {id}')", id % KINDS)
        });
        let values: Vec<String> = values.collect();
        let text = format!("INSERT INTO events (id, kind, note) VALUES {}", values.join(", "));
        let answer = client.run(&text).await;
        if let Err(Failure::Refused(state, message)) = &answer
            && state.as_str().starts_with("23")
        {
            trace.violation(format!("{}: a row that nobody else inserts: {message}", client.who()));
        }
        self.told.borrow_mut().insert(statement, (rows, Told::of(&answer)));
    }

    /// Changes the table's form, whatever it is now.
    pub async fn change_schema(&self, client: &mut Client) {
        client.env.sleep(Duration::from_millis(client.random.below(300))).await;
        let change = super::schema::change(&mut client.random);
        let _ = client.run(&change).await;
    }

    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let rows = read(client, "SELECT id, kind FROM events").await;
        let found: BTreeSet<i64> = rows.iter().map(|row| number(row, 0)).collect();
        for (statement, (count, told)) in &*self.told.borrow() {
            let there = (0..*count).filter(|row| found.contains(&(statement * ROWS_MAX + row))).count() as i64;
            if there != 0 && there != *count || !told.allows(there == *count) {
                let message = format!("{there} of {count} rows of statement {statement} are there");
                trace.violation(format!("{}: {message}, and its client was told {told:?}", client.who()));
            }
        }
        for kind in 0..KINDS {
            let by_index = read(client, &format!("SELECT id FROM events WHERE kind = {kind}")).await;
            let by_index: BTreeSet<i64> = by_index.iter().map(|row| number(row, 0)).collect();
            let by_table: BTreeSet<i64> = found.iter().copied().filter(|id| id % KINDS == kind).collect();
            if by_index != by_table {
                let differ: Vec<&i64> = by_index.symmetric_difference(&by_table).collect();
                trace.violation(format!("{}: rows of kind {kind} by index and by table: {differ:?}", client.who()));
            }
        }
    }
}
