//! How often short scans wait for the commits of other sessions.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::base::join::join_all;
use futures_lite::future::or;
use std::time::Duration;

/// The waits of a reader that repeats a condition, while four sessions insert keys from `first` on.
async fn waits_beside_inserts(meter: &Meter, condition: &str, first: u32) -> u64 {
    let waits = || meter.shards().map(|shard| shard.transactions().statistics().waits).sum::<u64>();
    let insert = async |writer: u32| {
        let mut session = meter.session(0, 0);
        for key in (0..10).map(|row| first + 4 * row + writer) {
            ask(&mut session, &format!("INSERT INTO t VALUES ({key}, {key})")).await.unwrap();
        }
    };
    let reading = async {
        let mut session = meter.session(0, 0);
        loop {
            ask(&mut session, &format!("SELECT * FROM t WHERE {condition}")).await.unwrap();
            meter.scenario.env.sleep(Duration::from_micros(200)).await;
        }
    };
    let before = waits();
    or(join_all((0..4).map(|writer| Box::pin(insert(writer))).collect()), reading).await;
    waits() - before
}

#[test]
fn a_scan_does_not_wait_for_inserts_of_distant_keys() {
    for shape in [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        with_meter(shape, move |meter| async move {
            let fill = "INSERT INTO t SELECT n, n FROM generate_series(0, 599) n";
            meter
                .setup(&["CREATE TABLE t (id INT PRIMARY KEY, v INT)", "CREATE INDEX ON t (v)", fill, "ANALYZE t"])
                .await;
            assert_eq!(waits_beside_inserts(&meter, "id >= 10 AND id < 10 + 5", 1000).await, 0, "{shape:?}");
            assert_eq!(waits_beside_inserts(&meter, "v = 10", 2000).await, 0, "{shape:?}");
            assert!(waits_beside_inserts(&meter, "id >= 3000 AND id < 3040", 3000).await > 0, "{shape:?}");
        });
    }
}
