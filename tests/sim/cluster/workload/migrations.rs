//! Concurrent migrations: transactions that create and fill tables, stay open for a moment, and commit or roll back.
//!
//! A few consecutive migrations form a round, which has a schema and a type of its own. They compete for a table name, add labels
//! to one enum, and try to drop the schema or the type that the others' tables need. No client returns to a round or drops a
//! table, so no later statement hides a violation.

use super::{Told, number, read};
use crate::cluster::{client::Client, trace::Trace};
use distdb::{base::value::Value, node::client::Rows};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

const MIGRATIONS_PER_ROUND: i64 = 4;
/// The rows of each table.
const ROWS: i64 = 12;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
/// The name and the oid of each object of this workload. No two objects of different kinds have the same name.
const OBJECTS: &str = "SELECT relname::text, oid::int8 FROM pg_class WHERE relname LIKE 'mig%' \
    UNION ALL SELECT nspname::text, oid::int8 FROM pg_namespace WHERE nspname LIKE 'mig%' \
    UNION ALL SELECT typname::text, oid::int8 FROM pg_type WHERE typname LIKE 'mig%' AND typtype = 'e' \
    UNION ALL SELECT enumlabel::text, oid::int8 FROM pg_enum WHERE enumlabel LIKE 'mig%'";

#[derive(Clone, Debug)]
enum Change {
    /// Creates a table with this name, its rows and an index.
    CreateTable(String),
    AddLabel(String),
    /// Drops the schema or the type with this name, without CASCADE.
    Drop(String),
}

#[derive(Default)]
pub struct Migrations {
    started: Cell<i64>,
    /// The migrations that have created their table and are still open.
    open: Cell<u32>,
    /// What each migration did and what its client was told, by its number.
    history: RefCell<BTreeMap<i64, (Change, Told)>>,
    /// The oid that each migration saw for its table. After a fault, those of aborted migrations may be drawn again.
    oids: RefCell<BTreeMap<i64, i64>>,
}

/// The schema and the type of a migration's round.
fn dependencies(id: i64) -> [String; 2] {
    ["schema", "type"].map(|kind| format!("mig_{kind}_{}", id / MIGRATIONS_PER_ROUND))
}

pub fn setup() -> String {
    "DO $$ BEGIN CREATE TYPE mig_labels AS ENUM (); EXCEPTION WHEN duplicate_object THEN NULL; END $$".into()
}

impl Migrations {
    pub async fn step(&self, client: &mut Client, trace: &Trace) {
        // Otherwise an outage would use up rounds.
        if !client.connect() {
            return;
        }
        let id = self.started.replace(self.started.get() + 1);
        if id % MIGRATIONS_PER_ROUND == 0 {
            // If this fails, so do the migrations of the next round.
            let [schema, kind] = dependencies(id + MIGRATIONS_PER_ROUND);
            let _ = client.run(&format!("CREATE SCHEMA {schema}; CREATE TYPE {kind} AS ENUM ()")).await;
        }
        let [schema, kind] = dependencies(id);
        let create = |table: String| {
            let text = format!(
                "CREATE TABLE {schema}.{table} (k INT PRIMARY KEY, migration INT, kind {kind}); \
                 INSERT INTO {schema}.{table} SELECT generate_series(1, {ROWS}), {id}; \
                 SELECT '{schema}.{table}'::regclass::oid::int8"
            );
            (text, Change::CreateTable(table))
        };
        let (text, change) = match client.random.below(10) {
            0 => (format!("DROP SCHEMA {schema}"), Change::Drop(schema.clone())),
            1 => (format!("DROP TYPE {kind}"), Change::Drop(kind.clone())),
            2 | 3 => {
                let label = format!("mig_label_{id}");
                (format!("ALTER TYPE mig_labels ADD VALUE '{label}'"), Change::AddLabel(label))
            }
            4..7 => create(format!("mig_table_contested_{}", id / MIGRATIONS_PER_ROUND)),
            _ => create(format!("mig_table_{id}")),
        };
        let told = self.migrate(id, (&text, &change), client, trace).await;
        trace.count("migrations committed", u64::from(told == Told::Done));
        self.history.borrow_mut().insert(id, (change, told));
        client.disconnect();
    }

    /// Runs the transaction of a migration. The caller disconnects, which ends one that has failed.
    async fn migrate(&self, id: i64, (text, change): (&str, &Change), client: &mut Client, trace: &Trace) -> Told {
        let level = LEVELS[client.random.below(LEVELS.len() as u64) as usize];
        let Ok((rows, _)) = client.run(&format!("BEGIN ISOLATION LEVEL {level}; {text}")).await else {
            return Told::NotDone;
        };
        if let Change::CreateTable(table) = change {
            let [schema, _] = dependencies(id);
            self.oids.borrow_mut().insert(id, number(&rows[0], 0));
            trace.count("migrations overlapping", u64::from(self.open.replace(self.open.get() + 1) > 0));
            pause(client).await;
            let rest = format!(
                "SAVEPOINT s; CREATE TABLE mig_table_undone_{id} AS SELECT 1 AS k; ROLLBACK TO s; \
                 CREATE INDEX mig_index_{id} ON {schema}.{table} (migration)"
            );
            let answer = client.run(&rest).await;
            self.open.set(self.open.get() - 1);
            if answer.is_err() {
                return Told::NotDone;
            }
        }
        pause(client).await;
        let commits = !client.random.one_in(5);
        match client.run(if commits { "COMMIT" } else { "ROLLBACK" }).await {
            Ok((_, tag)) if tag != "COMMIT" => Told::NotDone,
            answer if commits => Told::of(&answer),
            _ => Told::NotDone,
        }
    }

    /// Compares the catalog and the tables of one node with what the clients were told.
    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let objects = distinct_objects(&read(client, OBJECTS).await, trace);
        let (history, who) = (self.history.borrow().clone(), client.who());
        let (oids, mut creators, mut users) = (self.oids.borrow().clone(), BTreeMap::new(), BTreeMap::new());
        for (id, (change, told)) in history {
            let report = |what: &str| trace.violation(format!("{who}: migration {id}, {change:?}, {what}"));
            let is_there = match &change {
                Change::AddLabel(label) => objects.contains_key(label),
                Change::Drop(name) if told == Told::Done => !objects.contains_key(name),
                // Another migration may have dropped it.
                Change::Drop(_) => continue,
                // Unlike the table's name, the index's belongs to this migration alone.
                Change::CreateTable(_) => objects.contains_key(&format!("mig_index_{id}")),
            };
            if !told.allows(is_there) {
                report(&format!("is there: {is_there}, and its client was told {told:?}"));
            }
            let Change::CreateTable(table) = &change else { continue };
            let Some(oid) = oids.get(&id).filter(|_| is_there || told == Told::Done) else { continue };
            let needed = dependencies(id);
            if let Some(other) = creators.insert(table.clone(), id) {
                report(&format!("has the same name as migration {other}"));
            } else if let Some(other) = users.insert(oid, id) {
                report(&format!("has the same oid as migration {other}"));
            } else if !needed.iter().all(|name| objects.contains_key(name)) {
                report("has a dangling dependency");
            } else if objects.get(table) != Some(oid) {
                report("has lost its table");
            } else {
                let count = format!("SELECT count(*) FROM {}.{table}", needed[0]);
                let counts = read(client, &format!("{count} UNION ALL {count} WHERE migration = {id}")).await;
                if counts.iter().any(|row| number(row, 0) != ROWS) {
                    report(&format!("has the wrong rows: {counts:?}"));
                }
            }
        }
        let is_table = |name: &&String| name.starts_with("mig_table_") && !name.contains("_pkey");
        for table in objects.keys().filter(is_table).filter(|name| !creators.contains_key(*name)) {
            trace.violation(format!("{who}: no committed migration has created {table}"));
        }
    }
}

async fn pause(client: &mut Client) {
    client.env.sleep(Duration::from_millis(client.random.below(300))).await;
}

/// Returns the oid of each name, and reports names and oids that occur twice.
fn distinct_objects(rows: &Rows, trace: &Trace) -> BTreeMap<String, i64> {
    let (mut oids, mut names) = (BTreeMap::new(), BTreeMap::new());
    for row in rows {
        let (Value::Text(name), oid) = (&row[0], number(row, 1)) else { panic!("{row:?} has no name") };
        let name = String::from_utf8_lossy(name.as_bytes()).into_owned();
        if let Some(other) = names.insert(oid, name.clone()) {
            trace.violation(format!("oid {oid} is used twice, by {other} and {name}"));
        }
        if oids.insert(name.clone(), oid).is_some() {
            trace.violation(format!("the name {name} is used twice"));
        }
    }
    oids
}
