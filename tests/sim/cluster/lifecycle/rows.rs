//! Writers that insert and delete numbered items, and the check of a table against their log. The same check serves for the
//! present, for a past time and for a restored backup.

use super::{Life, timeline::Interval};
use crate::cluster::{
    HEALED_MAX,
    client::Client,
    connection::{Answer, Failure},
    workload::{Told, number},
};
use distdb::{base::sqlstate::SqlState, node::client::Rows};
use std::collections::{BTreeMap, BTreeSet};

pub const RAFT: &str = "raft_items";
/// Its hidden row ids make a restore move the target's clock.
pub const KEYLESS: &str = "keyless_items";
pub const MULTI: &str = "multi_items";
/// It goes through all replication modes.
pub const CONVERTED: &str = "converted_items";
pub const TABLES: [&str; 4] = [RAFT, KEYLESS, MULTI, CONVERTED];

/// A statement, with its true times.
#[derive(Clone, Copy, Debug)]
struct Write {
    began: i64,
    ended: i64,
    told: Told,
}

impl Write {
    fn is_certain(self, at: Interval) -> bool {
        self.told == Told::Done && self.ended <= at.from
    }

    fn is_possible(self, at: Interval) -> bool {
        self.told != Told::NotDone && self.began <= at.to
    }
}

/// By table and item. An item is inserted once, and deleted at most once.
#[derive(Clone, Default)]
pub struct WriteLog {
    inserts: Writes,
    deletes: Writes,
    last_item: i64,
}

type Writes = BTreeMap<(&'static str, i64), Write>;

impl WriteLog {
    /// Takes the rows of a restored table as given.
    pub fn adopt(&mut self, table: &'static str, rows: &Rows) {
        for item in rows.iter().map(|row| number(row, 0)) {
            self.inserts.insert((table, item), Write { began: 0, ended: 0, told: Told::Done });
            self.last_item = self.last_item.max(item);
        }
    }

    /// Checks the answer to [`select`]: each row must be as it was at some time of an interval.
    pub fn check(&self, table: &'static str, rows: &Rows, at: Interval) -> Result<(), String> {
        let (mut items, mut ids) = (BTreeSet::new(), BTreeSet::new());
        for (item, id) in rows.iter().map(|row| (number(row, 0), number(row, 1))) {
            let (insert, delete) = (self.inserts.get(&(table, item)), self.deletes.get(&(table, item)));
            if !items.insert(item) || !ids.insert(id) {
                return Err(format!("{table} repeats item {item} or its id {id}"));
            }
            if !insert.is_some_and(|it| it.is_possible(at)) || delete.is_some_and(|it| it.is_certain(at)) {
                return Err(format!("{table} must not have item {item} in {at:?}: {insert:?}, deleted {delete:?}"));
            }
        }
        for (key, insert) in self.inserts.iter().filter(|((of, item), _)| *of == table && !items.contains(item)) {
            if insert.is_certain(at) && !self.deletes.get(key).is_some_and(|it| it.is_possible(at)) {
                return Err(format!("{table} lacks item {} in {at:?}: {insert:?}", key.1));
            }
        }
        Ok(())
    }

    fn deletable(&self, table: &'static str) -> Vec<i64> {
        let inserted = self.inserts.iter().filter(|(key, insert)| key.0 == table && insert.told == Told::Done);
        inserted.filter(|(key, _)| !self.deletes.contains_key(*key)).map(|(key, _)| key.1).collect()
    }
}

pub(super) fn select(table: &str) -> String {
    format!("SELECT item, id FROM {table}")
}

pub(super) async fn create_tables(life: &Life) {
    for table in TABLES {
        let key = if table == KEYLESS { "" } else { "PRIMARY KEY" };
        let options = if [MULTI, CONVERTED].contains(&table) { "WITH (replication = 'multi')" } else { "" };
        life.execute(&format!("CREATE TABLE IF NOT EXISTS {table} (id BIGSERIAL {key}, item BIGINT) {options}")).await;
    }
    life.execute(&format!("CREATE INDEX IF NOT EXISTS by_item ON {CONVERTED} (item)")).await;
}

pub(super) async fn keep_writing(life: &Life, table: &'static str) {
    let mut client = life.client();
    loop {
        life.pass(10 + client.random.below(20)).await;
        let is_bursting = life.burst_until.borrow().get(table).is_some_and(|until| client.env.now() < *until);
        if !is_bursting && !client.random.one_in(20) {
            continue;
        }
        if client.only.is_none() || client.random.one_in(4) {
            life.reconnect(&mut client);
        }
        let deletable = life.writes.borrow().deletable(table);
        // The log has the outcome.
        let _ = if !deletable.is_empty() && client.random.one_in(4) {
            let item = super::pick(&mut client.random, &deletable);
            let statement = format!("DELETE FROM {table} WHERE item = {item}");
            write(life, &mut client, &statement, |log, it| log.deletes.insert((table, item), it)).await
        } else {
            insert(life, &mut client, table).await
        };
    }
}

async fn insert(life: &Life, client: &mut Client, table: &'static str) -> Answer {
    life.writes.borrow_mut().last_item += 1;
    let item = life.writes.borrow().last_item;
    let statement = format!("INSERT INTO {table} (item) VALUES ({item})");
    let answer = write(life, client, &statement, |log, it| log.inserts.insert((table, item), it)).await;
    if let Err(Failure::Refused(SqlState::UNIQUE_VIOLATION, why)) = &answer {
        life.scenario.trace.violation(format!("the sequence of {table} has repeated a value: {why}"));
    }
    answer
}

/// Logs a statement as unknown while it is in flight, and then with its outcome.
async fn write(
    life: &Life,
    client: &mut Client,
    statement: &str,
    log: impl Fn(&mut WriteLog, Write) -> Option<Write>,
) -> Answer {
    let began = life.now();
    log(&mut life.writes.borrow_mut(), Write { began, ended: i64::MAX, told: Told::Unknown });
    let answer = client.run(statement).await;
    // A deposed leader may lack the row. If it is lost, a later read shows that.
    let told = if answer.as_ref().is_ok_and(|(_, tag)| tag == "DELETE 0") { Told::NotDone } else { Told::of(&answer) };
    log(&mut life.writes.borrow_mut(), Write { began, ended: life.now(), told });
    answer
}

/// Every member must take a write to every table.
pub(super) async fn check_writable(life: &Life) {
    for machine in life.members() {
        for table in TABLES {
            let attempt = async || {
                let answer = insert(life, &mut life.client_of(machine), table).await;
                answer.map_err(|why| format!("n{} cannot write {table}: {why}", machine.id))
            };
            life.eventually(HEALED_MAX, attempt).await;
        }
    }
}

/// Every member that runs must have every table as its writers left it.
pub(super) async fn check_present(life: &Life) {
    for machine in life.members().into_iter().filter(|machine| machine.is_on()) {
        for table in TABLES {
            let from = life.now();
            let attempt = async || {
                let answer = life.client_of(machine).run(&select(table)).await;
                answer.map_err(|why| format!("n{} cannot read {table}: {why}", machine.id))
            };
            let (rows, _) = life.eventually(HEALED_MAX, attempt).await;
            if let Err(why) = life.writes.borrow().check(table, &rows, Interval { from, to: life.now() }) {
                life.scenario.trace.violation(format!("on n{}, {why}", machine.id));
            }
        }
    }
}
