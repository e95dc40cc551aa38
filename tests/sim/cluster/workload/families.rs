//! Parents that are deleted while other clients give them children, at every isolation level.
//!
//! `heirs` refer to the primary key and cascade. `wards` refer to a unique column, are checked at the commit, and keep their
//! parent from being deleted. No snapshot may show a row without its parent. All clients work on the same parent for a short
//! time and never return to it, so no later statement hides a violation.

use super::{Tables, Told, number, read};
use crate::cluster::{client::Client, connection::Failure, trace::Trace};
use distdb::base::sqlstate::SqlState;
use std::{cell::RefCell, collections::BTreeMap, time::Duration};

/// For so long all clients work on the same parent.
const PARENT_TIME: Duration = Duration::from_millis(150);
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const ORPHANS: &str = "SELECT id FROM heirs h WHERE NOT EXISTS (SELECT FROM parents p WHERE p.id = h.parent) \
    UNION ALL SELECT id FROM wards w WHERE NOT EXISTS (SELECT FROM parents p WHERE p.code = w.code)";

/// What keeps rows from losing their parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    ForeignKeys,
    /// For a control: the same checks as queries at the transaction's snapshot, without locks.
    Queries,
}

/// What the client of each ward was told, by its id.
#[derive(Default)]
pub struct Families(RefCell<BTreeMap<i64, Told>>);

pub fn setup(tables: Tables, enforcement: Enforcement) -> Vec<String> {
    let (heirs, wards) = match enforcement {
        Enforcement::ForeignKeys => (
            "parent INT REFERENCES parents ON DELETE CASCADE",
            "code BIGINT REFERENCES parents (code) DEFERRABLE INITIALLY DEFERRED",
        ),
        Enforcement::Queries => ("parent INT", "code BIGINT"),
    };
    vec![
        tables.create("parents", "id", "code INT UNIQUE, visits INT DEFAULT 0", "20,60"),
        tables.create("heirs", "id", heirs, "100,300"),
        tables.create("wards", "id", wards, "100,300"),
        "CREATE INDEX IF NOT EXISTS heirs_by_parent ON heirs (parent)".into(),
    ]
}

impl Families {
    pub async fn step(&self, id: i64, enforcement: Enforcement, client: &mut Client, trace: &Trace) {
        let parent = client.env.now().as_millis() / PARENT_TIME.as_millis();
        let (next, is_enforced) = (parent + 1, enforcement == Enforcement::ForeignKeys);
        let _ = client.run(&format!("INSERT INTO parents VALUES ({next}, -{next}) ON CONFLICT DO NOTHING")).await;
        let from = if is_enforced { String::new() } else { format!("FROM parents WHERE id = {parent}") };
        let choice = client.random.below(10);
        let statement = match choice {
            0..4 => format!("INSERT INTO heirs SELECT {id}, {parent} {from}"),
            4 => format!("INSERT INTO wards SELECT {id}, -{parent} {from}"),
            5 => format!("UPDATE parents SET visits = visits + 1 WHERE id = {parent}"),
            6..9 if is_enforced => format!("DELETE FROM parents WHERE id = {parent}"),
            6..9 => format!(
                "WITH gone AS (DELETE FROM parents p WHERE id = {parent} AND NOT EXISTS \
                 (SELECT FROM wards w WHERE w.code = p.code) RETURNING id) DELETE FROM heirs WHERE parent IN (TABLE gone)"
            ),
            _ => {
                if let Ok((orphans, _)) = client.run(ORPHANS).await {
                    report(&orphans, client, trace);
                }
                return;
            }
        };
        let told = transaction(&statement, client, trace).await;
        match choice {
            0..4 => trace.count("heirs inserted", u64::from(told == Told::Done)),
            4 if is_enforced => drop(self.0.borrow_mut().insert(id, told)),
            6..9 => trace.count("parents deleted", u64::from(told == Told::Done)),
            _ => {}
        }
    }

    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let orphans = read(client, ORPHANS).await;
        report(&orphans, client, trace);
        let wards: Vec<i64> = read(client, "SELECT id FROM wards").await.iter().map(|row| number(row, 0)).collect();
        for (ward, told) in &*self.0.borrow() {
            let is_there = wards.contains(ward);
            if !told.allows(is_there) {
                let message = format!("ward {ward} is there: {is_there}, and its client was told {told:?}");
                trace.violation(format!("{}: {message}", client.who()));
            }
        }
    }
}

fn report(orphans: &distdb::node::client::Rows, client: &Client, trace: &Trace) {
    for row in orphans {
        trace.violation(format!("{}: row {} has no parent", client.who(), number(row, 0)));
    }
}

/// Runs a statement in a transaction that stays open for a moment.
async fn transaction(statement: &str, client: &mut Client, trace: &Trace) -> Told {
    let level = LEVELS[client.random.below(LEVELS.len() as u64) as usize];
    let mut answer = client.run(&format!("BEGIN ISOLATION LEVEL {level}; {statement}")).await;
    let mut told = Told::NotDone;
    if answer.is_ok() {
        client.env.sleep(Duration::from_millis(client.random.below(30))).await;
        answer = client.run("COMMIT").await;
        told = match &answer {
            Ok((_, tag)) if tag != "COMMIT" => Told::NotDone,
            answer => Told::of(answer),
        };
    }
    if let Err(failure) = answer {
        let is_violation = matches!(failure, Failure::Refused(SqlState::FOREIGN_KEY_VIOLATION, _));
        trace.count("foreign key violations refused", u64::from(is_violation));
        client.disconnect();
    }
    told
}
