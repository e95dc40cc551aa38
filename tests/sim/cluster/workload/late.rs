//! Writes that one replica acknowledges, also while its node is cut off. Each must be in its table or in `system.divergent_ops`,
//! whether the others have replaced the replica or truncated the table meanwhile.
//!
//! - `late_kept` only gets rows.
//! - Each `late_emptied_N` is truncated once, soon after a node has become unreachable, and is written only after that.

use super::{Told, number, read};
use crate::cluster::{client::Client, trace::Trace};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const KEPT: &str = "late_kept";
const EMPTIED_TABLES: usize = 4;
/// Keeps the first fault from using up all tables.
const BETWEEN_TRUNCATIONS: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Late {
    /// By table and key.
    inserts: RefCell<BTreeMap<String, BTreeMap<i64, Told>>>,
    /// The tables that were given to TRUNCATE, and the last for which that was acknowledged.
    truncations: Cell<usize>,
    emptied: Cell<Option<usize>>,
}

fn emptied(number: usize) -> String {
    format!("late_emptied_{number}")
}

pub fn setup() -> Vec<String> {
    let options = "replication = 'multi', write_quorum = 'one', read_quorum = 'one'";
    let names = (0..EMPTIED_TABLES).map(emptied).chain([KEPT.to_owned()]);
    names.map(|name| format!("CREATE TABLE IF NOT EXISTS {name} (k INT PRIMARY KEY) WITH ({options})")).collect()
}

impl Late {
    pub async fn insert(&self, item: i64, client: &mut Client) {
        let table = self.emptied.get().filter(|_| client.random.one_in(2)).map_or(KEPT.to_owned(), emptied);
        let told = Told::of(&client.run(&format!("INSERT INTO {table} VALUES ({item})")).await);
        self.inserts.borrow_mut().entry(table).or_default().insert(item, told);
    }

    pub async fn truncate(&self, client: &mut Client, trace: &Trace) {
        let Some(door) = client.any_door().filter(|_| self.truncations.get() < EMPTIED_TABLES) else { return };
        let control = door.coordinator.shard().control();
        if !control.topology().members.keys().any(|node| control.misses(*node)) {
            return;
        }
        let next = self.truncations.get();
        client.disconnect();
        let told = Told::of(&client.run(&format!("TRUNCATE {}", emptied(next))).await);
        // One with an unknown outcome may still take effect, so its table is not used.
        self.truncations.set(next + usize::from(told != Told::NotDone));
        if told == Told::Done {
            trace.count("multi-leader tables truncated", 1);
            self.emptied.set(Some(next));
            client.env.sleep(BETWEEN_TRUNCATIONS).await;
        }
    }

    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        // A node that is removed while it is away takes its writes along.
        let may_be_lost = trace.counted("nodes removed") > 0;
        let inserts = self.inserts.borrow().clone();
        for (table, told) in inserts {
            let listed = format!("SELECT key::int FROM system.divergent_ops WHERE table_name = '{table}'");
            let mut found = BTreeSet::new();
            for query in [format!("SELECT k FROM {table}"), listed] {
                found.extend(read(client, &query).await.iter().map(|row| number(row, 0)));
            }
            for (key, told) in told.into_iter().filter(|(key, told)| !told.allows(found.contains(key))) {
                match told {
                    Told::Done if may_be_lost => {}
                    Told::Done => trace.violation(format!("row {key} of {table} is neither there nor listed")),
                    _ => trace.violation(format!("row {key} of {table} was refused, and is there or listed")),
                }
            }
        }
    }
}
