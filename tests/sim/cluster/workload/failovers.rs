//! Leader-follower tables that are written through every node, and rewritten and indexed meanwhile.
//!
//! Each transaction inserts two rows, and its table has both or neither. Once it is acknowledged:
//! - the rows of `led_async` are in the table or in `system.divergent_ops`;
//! - those of `led_sync`, which waits for a follower, are in the table;
//! - those of `led_copied` are in the table, and in the Raft table that its trigger fills.

use super::{Told, number, read};
use crate::cluster::{client::Client, machines::Door, members::are_followers_in_sync, trace::Trace};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const ASYNC: &str = "led_async";
const SYNC: &str = "led_sync";
const COPIED: &str = "led_copied";
const COPIES: &str = "led_copies";
pub const TABLES: [&str; 3] = [ASYNC, SYNC, COPIED];
/// The trace counts the attempts under this name.
pub const INSERTS: &str = "leader-follower inserts";
/// Each group has its own clients. A cut-off leader can write only the first, and the second would keep its client waiting.
pub const GROUPS: [&[&str]; 2] = [&[ASYNC], &[SYNC, COPIED]];
/// A schema change through a node that is cut off would otherwise last as long as the partition.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(2);
const BETWEEN_CHANGES_MILLIS_MAX: u64 = 2500;

/// What clients were told of their transactions, by table and by the first of the two keys.
#[derive(Default)]
pub struct Failovers {
    told: RefCell<BTreeMap<(&'static str, i64), Told>>,
}

/// Statements that make the tables and the trigger; they may be repeated.
pub fn setup() -> Vec<String> {
    let create = |name, options| format!("CREATE TABLE IF NOT EXISTS {name} (k INT PRIMARY KEY, v INT) {options}");
    vec![
        create(ASYNC, "WITH (replication = 'leader')"),
        create(SYNC, "WITH (replication = 'leader', rf = 3, sync_followers = 1)"),
        create(COPIED, "WITH (replication = 'leader')"),
        create(COPIES, ""),
        format!(
            "CREATE OR REPLACE FUNCTION copy_led() RETURNS trigger LANGUAGE plpgsql AS \
             $$BEGIN INSERT INTO {COPIES} VALUES (NEW.k, NEW.v); RETURN NULL; END$$"
        ),
        format!("CREATE OR REPLACE TRIGGER copy_led AFTER INSERT ON {COPIED} FOR EACH ROW EXECUTE FUNCTION copy_led()"),
    ]
}

/// Whether a partition would fork the log of `led_async` at this core: it leads the table, and a follower could take over.
pub fn can_diverge(door: &Door) -> bool {
    let shard = door.coordinator.shard();
    let (catalog, topology) = (shard.catalog(), shard.control().topology());
    let keyspace = catalog.tables().find(|table| table.name == ASYNC).and_then(|it| catalog.keyspace(it.keyspace));
    let mut partitions = keyspace.into_iter().flat_map(|keyspace| keyspace.partitions());
    are_followers_in_sync(door)
        && partitions.any(|it| shard.tablets().peek(it.tablet).is_some() && topology.places(it.tablet).count() > 2)
}

/// Rewrites a table, or creates or drops its index.
pub async fn change_schema(table: &str, client: &mut Client) {
    // With USING, the table is rewritten even if the column has that type already.
    let change = match client.random.below(6) {
        0 | 1 => format!("ALTER TABLE {table} ALTER v TYPE numeric USING v + 1"),
        2 | 3 => format!("ALTER TABLE {table} ALTER v TYPE int USING v + 1"),
        4 => format!("CREATE INDEX IF NOT EXISTS {table}_by_v ON {table} (v)"),
        _ => format!("DROP INDEX IF EXISTS {table}_by_v"),
    };
    // The check allows for either outcome.
    let _ = client.env.clone().timeout(CHANGE_WAIT_MAX, client.run(&change)).await;
    client.disconnect();
    client.env.sleep(Duration::from_millis(client.random.below(BETWEEN_CHANGES_MILLIS_MAX))).await;
}

impl Failovers {
    pub async fn insert(&self, table: &'static str, item: i64, client: &mut Client, trace: &Trace) {
        trace.count(INSERTS, 1);
        let first = 2 * item;
        let answer = client.run(&format!("INSERT INTO {table} VALUES ({first}, 0), ({}, 1)", first + 1)).await;
        self.told.borrow_mut().insert((table, first), Told::of(&answer));
    }

    /// Compares the tables with what clients were told.
    pub async fn check(&self, client: &mut Client, trace: &Trace) {
        let mut stored = BTreeMap::new();
        for table in TABLES.into_iter().chain([COPIES]) {
            stored.insert(table, keys(client, &format!("SELECT k FROM {table}")).await);
        }
        let listed = format!("SELECT key::int FROM system.divergent_ops WHERE table_name = '{ASYNC}'");
        let listed = keys(client, &listed).await;
        trace.count("leader-follower rows listed", listed.len() as u64);
        for key in stored[COPIED].symmetric_difference(&stored[COPIES]) {
            trace.violation(format!("row {key} is in only one of {COPIED} and {COPIES}"));
        }
        // A leader that is removed while it is away takes its writes along.
        let may_be_lost = trace.counted("nodes removed") > 0;
        for (&(table, first), &told) in &*self.told.borrow() {
            let is_stored = stored[table].contains(&first);
            if is_stored != stored[table].contains(&(first + 1)) {
                trace.violation(format!("the transaction of row {first} of {table} is committed in part"));
            } else if table == ASYNC && told == Told::Done {
                let is_listed = listed.contains(&first) && listed.contains(&(first + 1));
                if !(is_stored || is_listed || may_be_lost) {
                    trace.violation(format!("row {first} of {table} is neither there nor listed"));
                }
            } else if !told.allows(is_stored) {
                trace.violation(format!("row {first} of {table} is there: {is_stored}, but was {told:?}"));
            }
        }
    }
}

async fn keys(client: &mut Client, query: &str) -> BTreeSet<i64> {
    read(client, query).await.iter().map(|row| number(row, 0)).collect()
}
