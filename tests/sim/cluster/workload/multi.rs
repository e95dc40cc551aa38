//! Multi-leader tables.
//!
//! - `multi_rows`: rows that are inserted and deleted with strict quorums. No acknowledged write is lost, no deleted row comes back,
//!   reads see what was acknowledged before, and the index has the same rows.
//! - `multi_counts`: a counter and a set that every update changes together, so a lost or doubled increment shows.
//! - `multi_carts`: siblings that clients merge. Every acknowledged item is in one of them.
//! - `multi_sessions`: read from one replica, with the token of a session on another node.
//! - `multi_loose`: written to one replica. It only has to converge, as all of them do.
//! - `multi_hinted`: the same with a sloppy quorum. It has no deletes, because their tombstones would outlast the run.

use super::{Tables, Told, number, read};
use crate::cluster::{HEALED_MAX, client::Client, machines::Machines, trace::Trace};
use distdb::{
    base::{ids::StorageId, value::Value},
    env::TaskClass,
    node::client::Rows,
    shard::Shard,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The rows of the tables that all clients update.
const KEYS: u64 = 3;
/// The values of the indexed column.
const TAGS: i64 = 4;

#[derive(Default)]
pub struct Multi {
    /// What the insert of each row was told, and its delete.
    rows: RefCell<BTreeMap<i64, (Told, Option<Told>)>>,
    increments: RefCell<BTreeMap<i64, Told>>,
    cart_items: RefCell<BTreeMap<i64, Told>>,
}

pub fn setup(tables: Tables) -> Vec<String> {
    let create = |name: &str, columns: &str, bounds: &str, options: &str| {
        let (plain, options) = (tables.create(name, "k", columns, bounds), format!("replication = 'multi'{options})"));
        match tables {
            Tables::Default => format!("{plain} WITH ({options}"),
            Tables::Range | Tables::Ring => format!("{}, {options}", &plain[..plain.len() - 1]),
        }
    };
    let mut statements = vec![
        create("multi_rows", "tag INT", "200,400", ""),
        "CREATE INDEX IF NOT EXISTS multi_rows_tag ON multi_rows (tag)".into(),
        create("multi_counts", "n pncounter, items orset", "1", ", topology = 'star'"),
        create("multi_carts", "items TEXT", "1", ", conflict = 'vector'"),
        create("multi_sessions", "v INT", "200", ", read_quorum = 'one'"),
        create("multi_loose", "v INT", "5", ", write_quorum = 'one', read_quorum = 'one', topology = 'ring'"),
        create("multi_hinted", "v INT", "5", ", sloppy = true"),
    ];
    // A long element makes the updates of a row travel as deltas. The first row stays short.
    let padding = |key: u64| "x".repeat(1 + 400 * key as usize);
    statements.extend(
        (0..KEYS).map(|key| format!("INSERT INTO multi_counts (k, items) VALUES ({key}, '{{{}}}')", padding(key))),
    );
    statements.extend((0..KEYS).map(|key| format!("INSERT INTO multi_carts VALUES ({key}, '')")));
    statements
}

fn text(row: &[Value], column: usize) -> &str {
    match &row[column] {
        Value::Text(text) => text,
        other => panic!("a text was asked for, and {other:?} came"),
    }
}

/// The numbers between angle brackets.
fn items(text: &str) -> BTreeSet<i64> {
    text.split('<').filter_map(|rest| rest.split_once('>')?.0.parse().ok()).collect()
}

fn keys(rows: &Rows) -> BTreeSet<i64> {
    rows.iter().map(|row| number(row, 0)).collect()
}

/// Whether a row must be there, or must not; `None` if both may be.
fn is_there((inserted, deleted): (Told, Option<Told>)) -> Option<bool> {
    match (inserted, deleted) {
        (Told::Done, None | Some(Told::NotDone)) => Some(true),
        (Told::NotDone, _) | (_, Some(Told::Done)) => Some(false),
        _ => None,
    }
}

impl Multi {
    pub async fn step(&self, item: i64, client: &mut Client, trace: &Trace) {
        let key = client.random.below(KEYS);
        match client.random.below(10) {
            0..3 => {
                let answer = client.run(&format!("INSERT INTO multi_rows VALUES ({item}, {})", item % TAGS)).await;
                trace.count("multi-leader rows inserted", u64::from(answer.is_ok()));
                self.rows.borrow_mut().insert(item, (Told::of(&answer), None));
            }
            3 => self.delete(client, trace).await,
            4 => self.read_rows(client, trace).await,
            5 => {
                let update = format!(
                    "UPDATE multi_counts SET n = n + 1, items = array_append(items, '<{item}>') WHERE k = {key}"
                );
                let told = Told::of(&client.run(&update).await);
                self.increments.borrow_mut().insert(item, told);
            }
            6 => self.add_to_cart(item, key, client).await,
            7 => read_in_another_session(item, client, trace).await,
            _ => {
                let key = client.random.below(12);
                let upsert = format!(
                    "INSERT INTO multi_loose VALUES ({key}, {item}) ON CONFLICT (k) DO UPDATE SET v = excluded.v"
                );
                let delete = format!("DELETE FROM multi_loose WHERE k = {key}");
                let statement = match client.random.below(4) {
                    0 => delete,
                    1 => upsert.replace("multi_loose", "multi_hinted"),
                    _ => upsert,
                };
                let _ = client.run(&statement).await;
            }
        }
    }

    async fn delete(&self, client: &mut Client, trace: &Trace) {
        let live: Vec<i64> =
            self.rows.borrow().iter().filter(|(_, told)| is_there(**told) == Some(true)).map(|(key, _)| *key).collect();
        let Some(&key) = live.get(client.random.below(live.len() as u64) as usize) else { return };
        self.rows.borrow_mut().insert(key, (Told::Done, Some(Told::Unknown)));
        let answer = client.run(&format!("DELETE FROM multi_rows WHERE k = {key}")).await;
        if answer.as_ref().is_ok_and(|(_, tag)| tag != "DELETE 1") {
            trace.violation(format!(
                "{} did not find multi-leader row {key}, which was acknowledged before",
                client.who()
            ));
        }
        self.rows.borrow_mut().insert(key, (Told::Done, Some(Told::of(&answer))));
    }

    async fn read_rows(&self, client: &mut Client, trace: &Trace) {
        let (before, tag) = (self.rows.borrow().clone(), client.random.below(TAGS as u64) as i64);
        let Ok((rows, _)) = client.run(&format!("SELECT k FROM multi_rows WHERE tag = {tag}")).await else { return };
        let (found, after) = (keys(&rows), self.rows.borrow());
        for (key, told) in before.into_iter().filter(|(key, told)| key % TAGS == tag && after[key] == *told) {
            if is_there(told) == Some(!found.contains(&key)) {
                trace.violation(format!(
                    "{} read multi-leader row {key} as if {told:?} had not been told",
                    client.who()
                ));
            }
        }
    }

    async fn add_to_cart(&self, item: i64, key: u64, client: &mut Client) {
        let query = format!("SELECT _context, _versions::text FROM multi_carts WHERE k = {key}");
        let Ok((rows, _)) = client.run(&query).await else { return };
        let Some(row) = rows.first() else { return };
        let all: String = items(text(row, 1)).into_iter().chain([item]).map(|item| format!("<{item}>")).collect();
        let update = format!("UPDATE multi_carts SET items = '{all}', _context = '{}' WHERE k = {key}", text(row, 0));
        let told = Told::of(&client.run(&update).await);
        self.cart_items.borrow_mut().insert(item, told);
    }

    /// Compares the tables, as one node's own replicas have them, with what clients were told.
    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        read(client, "SET distdb.read_quorum = 'one'").await;
        let (found, mut indexed) = (keys(&read(client, "SELECT k FROM multi_rows").await), BTreeSet::new());
        for tag in 0..TAGS {
            indexed.extend(keys(&read(client, &format!("SELECT k FROM multi_rows WHERE tag = {tag}")).await));
        }
        if found != indexed {
            trace.violation(format!("the index of multi_rows differs in {:?}", &found ^ &indexed));
        }
        for (key, told) in
            self.rows.borrow().iter().filter(|(key, told)| is_there(**told) == Some(!found.contains(key)))
        {
            let what = if found.contains(key) { "has come back" } else { "is lost" };
            trace.violation(format!("multi-leader row {key} {what}; its insert and delete were told {told:?}"));
        }
        let mut counted = BTreeSet::new();
        for row in read(client, "SELECT n, items::text FROM multi_counts").await.iter() {
            let (count, own) = (number(row, 0), items(text(row, 1)));
            if count != own.len() as i64 {
                trace.violation(format!("a counter is {count} after {} increments", own.len()));
            }
            counted.extend(own);
        }
        let carts = read(client, "SELECT _versions::text FROM multi_carts").await;
        let in_carts: BTreeSet<i64> = carts.iter().flat_map(|row| items(text(row, 0))).collect();
        for (what, all, found) in [("increment", &self.increments, counted), ("cart item", &self.cart_items, in_carts)]
        {
            for (item, told) in all.borrow().iter().filter(|(item, told)| !told.allows(found.contains(item))) {
                trace.violation(format!(
                    "{what} {item} is there: {}, and its client was told {told:?}",
                    found.contains(item)
                ));
            }
        }
    }
}

async fn read_in_another_session(item: i64, client: &mut Client, trace: &Trace) {
    let Ok(_) = client.run(&format!("INSERT INTO multi_sessions VALUES ({item}, 1)")).await else { return };
    let Ok((token, _)) = client.run("SHOW distdb.session").await else { return };
    client.disconnect();
    let Some(row) = token.first() else { return };
    let Ok(_) = client.run(&format!("SET distdb.session = '{}'", text(row, 0))).await else { return };
    if client
        .run(&format!("SELECT k FROM multi_sessions WHERE k = {item}"))
        .await
        .is_ok_and(|(rows, _)| keys(&rows).is_empty())
    {
        trace.violation(format!("{} did not read its session's write {item}", client.who()));
    }
}

/// What still differs between the replicas of some tablet. Nothing is repaired.
pub async fn divergence(shard: Shard) -> Option<String> {
    let (catalog, topology) = (shard.catalog(), shard.control().topology());
    let storages: Vec<StorageId> =
        catalog.tables().filter(|table| table.is_multi()).map(|table| table.storage).collect();
    for tablet in topology.tablets.keys().filter(|tablet| topology.is_multi(**tablet)) {
        let all = shard.router().anti_entropy(*tablet, &storages, false).await.unwrap_or_default().fingerprints;
        if all.is_empty() || all.iter().any(|(_, own)| own.is_none() || *own != all[0].1) {
            return Some(format!("the fingerprints of tablet {tablet} differ: {all:?}"));
        }
    }
    None
}

fn unsalvaged(shard: &Shard) -> Option<String> {
    let salvage = shard.tablets().multi().salvage();
    let is_due = salvage.has_evicted() || !salvage.pending_search(&shard.catalog()).is_empty();
    (is_due && shard.tablets().raft().is_some())
        .then(|| format!("n{} has not saved its late writes", shard.router().node()))
}

/// Waits until all replicas are equal, and have neither an op log, tombstones nor late writes left.
pub async fn await_convergence(client: &mut Client, machines: &Machines, trace: &Trace) {
    let until = client.env.now() + HEALED_MAX;
    loop {
        let doors = machines.all.iter().flat_map(|machine| machine.doors());
        let mut statuses = doors.flat_map(|door| door.coordinator.shard().tablets().multi().status().replicas);
        let kept = statuses
            .find(|it| it.needs_sync || it.op_log + it.tombstones > 0)
            .map(|it| format!("a replica keeps {it:?}"))
            .or_else(|| {
                machines
                    .all
                    .iter()
                    .flat_map(|machine| machine.doors())
                    .find_map(|door| unsalvaged(door.coordinator.shard()))
            });
        let left = match client.any_door() {
            Some(door) => {
                door.env.spawn(TaskClass::Query, divergence(door.coordinator.shard().clone())).await.flatten().or(kept)
            }
            None => continue,
        };
        match left {
            None => return,
            Some(left) if client.env.now() >= until => {
                return trace.violation(format!("{HEALED_MAX:?} after the last write {left}"));
            }
            Some(_) => client.env.sleep(Duration::from_secs(2)).await,
        }
    }
}
