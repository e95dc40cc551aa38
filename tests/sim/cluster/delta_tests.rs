//! What a schema change sends between nodes does not depend on the size of the catalog, and gives every core the stored catalog.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::catalog::{CLUSTER_SYSTEM_TABLET, Catalog, Delta};
use std::{sync::Arc, time::Duration};

const THREE_NODES: Shape = Shape::Cluster { nodes: 3, cores: 2 };
/// The length of the comments that stand for a large catalog. A test's other traffic is far less.
const BALLAST_BYTES: u64 = 600_000;
const BALLAST_COLUMNS: u64 = 10;
const CHANGES: [&str; 6] = [
    "CREATE TYPE mood AS ENUM ('low', 'high')",
    "CREATE TABLE a (id serial PRIMARY KEY, m mood); CREATE TABLE b (id int REFERENCES a); CREATE INDEX ON a (m)",
    "CREATE VIEW v AS SELECT m FROM a; CREATE ROLE reader; GRANT SELECT ON v TO reader",
    "ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b",
    // The fragments of the query need the transaction's own catalog.
    "BEGIN; ALTER TYPE mood RENAME VALUE 'low' TO 'calm'; SELECT count(*) FROM b WHERE m::text = 'calm'; COMMIT",
    "DROP TABLE a",
];

fn comment(letter: &str) -> String {
    let text = letter.repeat((BALLAST_BYTES / BALLAST_COLUMNS) as usize);
    Vec::from_iter((0..BALLAST_COLUMNS).map(|number| format!("COMMENT ON COLUMN ballast.c{number} IS '{text}'")))
        .join(";")
}

async fn add_ballast(meter: &Meter) {
    let columns = Vec::from_iter((0..BALLAST_COLUMNS).map(|number| format!("c{number} int"))).join(", ");
    meter.setup(&[&format!("CREATE TABLE ballast ({columns})"), &comment("a")]).await;
}

fn received_bytes(meter: &Meter) -> u64 {
    meter.shards().map(|shard| shard.router().network().unwrap().received_bytes()).sum()
}

/// The bytes between all nodes while the first ones run [`CHANGES`] in turn.
async fn bytes_of_changes(meter: &Meter, nodes: usize) -> u64 {
    let before = received_bytes(meter);
    for (number, change) in CHANGES.iter().enumerate() {
        ask(&mut meter.session(number % nodes, 1), change).await.unwrap_or_else(|error| panic!("{change}: {error:?}"));
    }
    received_bytes(meter) - before
}

fn assert_same_catalogs(meter: &Meter) {
    let rows = Delta::whole(&meter.door(0, 0).coordinator.shard().catalog()).unwrap();
    let rebuilt = rows.applied_to(&Catalog::default()).unwrap().unwrap();
    assert!(meter.shards().all(|shard| *shard.catalog() == rebuilt));
}

async fn cut_off_third_node(meter: &Meter) {
    let machines = &meter.scenario.machines;
    for other in &machines.all[..2] {
        machines.simulation.cut(machines.all[2].address, other.address);
        machines.simulation.cut(other.address, machines.all[2].address);
    }
    meter.scenario.env.sleep(Duration::from_secs(6)).await;
}

/// The bytes between all nodes until the third has the catalog of the others, without a statement that asks for it.
async fn bytes_of_catching_up(meter: &Meter) -> u64 {
    let (before, version) = (received_bytes(meter), meter.door(0, 0).coordinator.shard().catalog().version());
    let is_behind = || meter.shards().any(|shard| shard.catalog().version() < version);
    assert!(is_behind());
    meter.scenario.machines.simulation.mend_all();
    for _ in (0..600).take_while(|_| is_behind()) {
        meter.scenario.env.sleep(Duration::from_millis(100)).await;
    }
    assert_same_catalogs(meter);
    received_bytes(meter) - before
}

#[test]
fn schema_changes_do_not_send_the_catalog() {
    with_meter(THREE_NODES, |meter| async move {
        add_ballast(&meter).await;
        let bytes = bytes_of_changes(&meter, 3).await;
        assert!(bytes < BALLAST_BYTES, "{bytes}");
        assert_same_catalogs(&meter);
    });
}

#[test]
fn control_a_large_change_is_counted() {
    with_meter(THREE_NODES, |meter| async move {
        let before = received_bytes(&meter);
        add_ballast(&meter).await;
        assert!(received_bytes(&meter) - before > BALLAST_BYTES);
    });
}

#[test]
fn a_node_catches_up_by_a_delta_and_beyond_the_log_by_the_whole_catalog() {
    with_meter(THREE_NODES, |meter| async move {
        add_ballast(&meter).await;
        cut_off_third_node(&meter).await;
        let bytes = [bytes_of_changes(&meter, 2).await, bytes_of_catching_up(&meter).await];
        assert!(bytes.iter().all(|bytes| *bytes < BALLAST_BYTES), "{bytes:?}");

        meter.settle().await;
        cut_off_third_node(&meter).await;
        let shard = meter.door(0, 0).coordinator.shard().clone();
        let known = shard.catalog().version();
        for letter in ["b", "c"] {
            ask(&mut meter.session(0, 0), &comment(letter)).await.unwrap();
        }
        assert!(shard.sequencer().shared().newest_catalog().since(known).is_none());
        assert!(bytes_of_catching_up(&meter).await > BALLAST_BYTES);
    });
}

#[test]
fn a_node_with_another_base_gets_the_whole_catalog_of_an_open_change() {
    with_meter(THREE_NODES, |meter| async move {
        let rows = "INSERT INTO a (m) SELECT 'low' FROM generate_series(1, 30)";
        meter.setup(&[CHANGES[0], CHANGES[1], rows]).await;
        let mut session = meter.session(0, 0);
        ask(&mut session, "BEGIN; ALTER TYPE mood RENAME VALUE 'low' TO 'calm'").await.unwrap();
        // As if a push had reached one node first. The leader of the system tablet would pass it on.
        let system = meter.shards().position(|shard| shard.tablets().peek(CLUSTER_SYSTEM_TABLET).is_some()).unwrap();
        let ahead = if system / 2 == 1 { 2 } else { 1 };
        for shard in meter.shards().skip(2 * ahead).take(2) {
            let mut newer = Catalog::clone(&shard.catalog());
            newer.advance();
            shard.transactions().install_catalog(Arc::new(newer));
        }
        let counted = ask(&mut session, "SELECT count(*) FROM a WHERE m::text = 'calm'").await;
        assert_eq!(counted.unwrap(), "Int8(30)\nSELECT 1");
        for id in 1..=12 {
            let update = format!("UPDATE a SET m = m WHERE id = {id} AND m::text = 'calm'");
            assert_eq!(ask(&mut session, &update).await.unwrap(), "UPDATE 1");
        }
    });
}
