//! What short scans cost in requests and seeks, and that long ones take their columns from the cache.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::storage::lsm::Lsm;

const SCANS: u64 = 40;
const TWO_BY_TWO: Shape = Shape::Cluster { nodes: 2, cores: 2 };

/// The sum of a counter of the trees of all cores.
fn count(meter: &Meter, counter: fn(&Lsm) -> u64) -> u64 {
    meter.shards().map(|shard| counter(shard.transactions().lsm())).sum()
}

fn seeks(lsm: &Lsm) -> u64 {
    lsm.memory().reads().seeks.get()
}

fn lines(keys: impl Iterator<Item = u64>) -> String {
    let lines: Vec<String> = keys.map(|key| format!("Int4({key})\n")).collect();
    format!("{}SELECT {}", lines.concat(), lines.len())
}

/// The fragments and the seeks of one ordered read of 20 rows, whose rows are checked.
async fn ordered_read(meter: &Meter) -> (f64, f64) {
    let mut session = meter.session(0, 0);
    let read = |from: u64| format!("SELECT k FROM t WHERE k >= {from} ORDER BY k LIMIT 20");
    for from in [0, 1, 77] {
        assert_eq!(ask(&mut session, &read(from)).await.unwrap(), lines(from..from + 20));
    }
    let before = count(meter, seeks);
    let cost = meter.statements(&mut session, SCANS, read).await;
    (cost.fragments, (count(meter, seeks) - before) as f64 / SCANS as f64)
}

const SMALL_TABLE: [&str; 3] =
    ["CREATE TABLE t (k INT PRIMARY KEY, v INT)", "INSERT INTO t SELECT g, g FROM generate_series(0, 299) g", "VACUUM"];

#[test]
fn a_short_scan_asks_each_core_once_and_seeks_no_more_in_a_larger_table() {
    with_meter(TWO_BY_TWO, |meter| async move {
        meter.setup(&SMALL_TABLE).await;
        let (fragments, seeks) = ordered_read(&meter).await;
        assert!(fragments <= 4.1, "{fragments}");
        meter.setup(&["INSERT INTO t SELECT g, g FROM generate_series(300, 5999) g", "VACUUM"]).await;
        let later = ordered_read(&meter).await;
        assert!(later.0 <= 4.1 && later.1 <= 1.1 * seeks, "{later:?} after {seeks} seeks");

        // Those that prove long are run again as streams.
        let mut session = meter.session(1, 1);
        let sparse = "SELECT k FROM t WHERE v % 2000 = 1999 ORDER BY k LIMIT 5";
        assert_eq!(ask(&mut session, sparse).await.unwrap(), lines([1999, 3999, 5999].into_iter()));
        let failing = ask(&mut session, "SELECT 1 / (k - 5) FROM t WHERE k BETWEEN 1 AND 9").await;
        assert_eq!(failing.unwrap_err().state().as_str(), "22012");
    });
}

/// The calls and the seeks of one scan of 20 keys by the library, whose keys are checked.
async fn key_scan(meter: &Meter) -> (f64, f64) {
    let coordinator = meter.door(0, 0).coordinator;
    let record = |number: u64| (number.to_be_bytes().to_vec(), vec![number as u8]);
    coordinator.write_keys((0..300).map(record).map(|(key, value)| (key, Some(value))).collect()).await.unwrap();
    let scans = async || {
        for from in 0..SCANS {
            let found = coordinator.scan_keys(record(from).0, 20).await.unwrap();
            assert_eq!(found, Vec::from_iter((from..from + 20).map(record)));
        }
    };
    scans().await;
    let before = count(meter, seeks);
    let cost = meter.measure(SCANS, scans()).await;
    (cost.hops() - cost.oracle_calls, (count(meter, seeks) - before) as f64 / SCANS as f64)
}

#[test]
fn a_scan_of_ordered_keys_seeks_in_one_tablet() {
    for shape in [Shape::Single { cores: 2 }, TWO_BY_TWO] {
        with_meter(shape, |meter| async move {
            meter.door(0, 0).coordinator.order_keys().await.unwrap();
            meter.settle().await;
            let (hops, seeks) = key_scan(&meter).await;
            assert!(hops <= 1.5 && seeks <= 3.0, "{hops} hops, {seeks} seeks");
        });
    }
}

/// The control of the test above, too.
#[test]
fn a_scan_of_hashed_keys_asks_each_core_once_and_seeks_in_every_bucket() {
    with_meter(TWO_BY_TWO, |meter| async move {
        let (hops, seeks) = key_scan(&meter).await;
        assert!(hops <= 3.5 && seeks >= 128.0, "{hops} hops, {seeks} seeks");
    });
}

#[test]
fn a_long_scan_decodes_a_column_once_and_only_if_a_row_passes() {
    with_meter(Shape::Single { cores: 1 }, |meter| async move {
        let fill = "INSERT INTO t SELECT g, g % 7, g FROM generate_series(1, 6000) g";
        meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY, a INT, b BIGINT)", fill, "ANALYZE", "VACUUM"]).await;
        let mut session = meter.session(0, 0);
        let mut decoded = async |query: &str, expected: i64| {
            let counter = |lsm: &Lsm| lsm.memory().reads().decoded_columns.get();
            let before = count(&meter, counter);
            assert_eq!(ask(&mut session, query).await.unwrap(), format!("Int8({expected})\nSELECT 1"));
            count(&meter, counter) - before
        };
        decoded("SELECT count(*) FROM t WHERE a = 9", 0).await;
        assert_eq!(decoded("SELECT count(b) FROM t WHERE a = 9", 0).await, 0);
        assert_eq!(decoded("SELECT count(*) FROM t WHERE a = 3", 857).await, 0);
        assert!(decoded("SELECT max(b) FROM t WHERE a = 3", 5995).await >= 4);
        assert_eq!(decoded("SELECT max(b) FROM t WHERE a = 4", 5996).await, 0);
    });
}
