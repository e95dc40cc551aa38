//! The committed versions that tablets give to the change stream, compared with what snapshots see.

use super::{
    Adjust, Plan, WallClock,
    clock_tests::pass,
    cost::{Meter, Shape, with_meter_of},
    history_tests::small_plan,
    statement_tests::ask,
};
use distdb::{
    base::{ids::TabletId, key, time::Timestamp},
    error::Result,
    kv::versions::{CommittedVersion, VersionQuery, VersionScan, VersionSource},
    rpc::calls,
    shard::Shard,
    txn::{Broken, ReadView, Snapshot},
};
use futures_lite::future::zip;
use std::{cell::Cell, collections::BTreeMap, time::Duration};

const SINGLE: Shape = Shape::Single { cores: 2 };
const SHAPES: [Shape; 2] = [SINGLE, Shape::Cluster { nodes: 3, cores: 1 }];
const UNCLOSED: Adjust = |options| options.transactions.broken = Some(Broken::ReadsUnclosedChanges);

fn with_rows(shape: Shape, adjust: Adjust, test: impl AsyncFnOnce(&Meter) + 'static) {
    with_meter_of(Plan { adjust, ..small_plan(1, 3) }, shape, move |meter| async move {
        meter.setup(&["CREATE TABLE t (k int PRIMARY KEY, n int, body text)"]).await;
        test(&meter).await;
    });
}

/// A copy of the table `t`, which is empty at first.
struct Mirror {
    shard: Shard,
    tablets: Vec<TabletId>,
    prefix: Vec<u8>,
    position: Snapshot,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    is_wrong: bool,
}

impl Mirror {
    fn new(meter: &Meter) -> Mirror {
        let shard = meter.door(0, 0).coordinator.shard().clone();
        let catalog = shard.catalog();
        let table = catalog.user_tables().find(|table| table.name == "t").unwrap();
        let tablets = catalog.keyspace(table.keyspace).unwrap().tablets().map(|(tablet, _)| tablet).collect();
        let prefix = table.storage.0.to_be_bytes().to_vec();
        Mirror { position: shard.begin_snapshot(), shard, tablets, prefix, rows: BTreeMap::new(), is_wrong: false }
    }

    async fn versions(&self, since: Timestamp, until: Timestamp) -> Result<Vec<CommittedVersion>> {
        let sources = vec![VersionSource { prefix: self.prefix.clone(), with_previous: true }];
        let mut scan =
            VersionScan::new(self.shard.router(), self.tablets.clone(), VersionQuery { since, until, sources });
        let mut all = Vec::new();
        while let Some((_, page)) = scan.next().await? {
            all.extend(page);
        }
        all.sort_by_key(|version| version.at);
        Ok(all)
    }

    /// Applies the changes so far, and counts them.
    async fn advance(&mut self) -> usize {
        self.shard.control().catch_up().await.unwrap();
        let until = self.shard.begin_snapshot();
        let versions = self.versions(self.position.timestamp(), until.timestamp()).await.unwrap();
        for CommittedVersion { key, value, previous, .. } in &versions {
            self.is_wrong |= self.rows.remove(key) != *previous;
            self.rows.extend(value.clone().map(|value| (key.clone(), value)));
        }
        self.position = until;
        versions.len()
    }

    async fn is_right(&self) -> bool {
        let (view, mut rows) = (ReadView::at(self.position.timestamp()), BTreeMap::new());
        for tablet in &self.tablets {
            let (mut start, end) = ([&self.prefix[..], &[0; 4]].concat(), [&self.prefix[..], &[0, 1]].concat());
            loop {
                let scan = calls::ScanRange { view, start, end: Some(end.clone()), limit: u32::MAX, owned: None };
                let page = self.shard.router().call(*tablet, scan).await.unwrap();
                let Some((last, _)) = page.last() else { break };
                start = key::successor(last);
                rows.extend(page);
            }
        }
        !self.is_wrong && rows == self.rows
    }
}

#[test]
fn versions_follow_long_values_large_transactions_and_failovers() {
    let script = [
        ("INSERT INTO t SELECT g, 0, repeat('x', 12000) FROM generate_series(1, 300) g", 300),
        ("BEGIN; UPDATE t SET n = 1; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s", 0),
        ("UPDATE t SET n = 2 WHERE k < 9; INSERT INTO t VALUES (0); DELETE FROM t WHERE k = 0; COMMIT", 300),
        ("DELETE FROM t WHERE k > 9", 291),
        ("UPDATE t SET body = repeat('y', CASE k WHEN 1 THEN 1100000 ELSE 20000 END) WHERE k < 4", 3),
        ("BEGIN; UPDATE t SET n = 3; COMMIT; UPDATE t SET body = 'short' WHERE k = 2", 10),
    ];
    for shape in SHAPES {
        with_rows(
            shape,
            |_| {},
            async move |meter| {
                let (mut early, mut late, mut writer) = (Mirror::new(meter), Mirror::new(meter), meter.session(0, 0));
                let began = late.position.timestamp();
                for (statements, count) in script {
                    ask(&mut writer, statements).await.unwrap();
                    assert_eq!(early.advance().await, count, "{statements}");
                    assert!(early.is_right().await, "{statements}");
                }
                ask(&mut writer, "VACUUM").await.unwrap();
                let machines = &meter.scenario.machines;
                machines.all.get(1).into_iter().for_each(|machine| machines.stop(machine, true));
                assert_eq!(late.advance().await, 904);
                assert!(late.is_right().await);
                pass(&meter.scenario.env, 40).await;
                let refused = late.versions(began, late.position.timestamp()).await;
                assert_eq!(refused.unwrap_err().state().as_str(), "72000");
            },
        );
    }
}

#[test]
fn no_commit_arrives_below_a_closed_timestamp() {
    let runs: [(Adjust, bool); 2] = [(|_| {}, true), (UNCLOSED, false)];
    for (shape, (adjust, is_right)) in SHAPES.into_iter().flat_map(|shape| runs.map(|run| (shape, run))) {
        with_rows(shape, adjust, async move |meter| {
            let (mut copy, is_done, machines) = (Mirror::new(meter), Cell::new(false), &meter.scenario.machines.all);
            machines.iter().for_each(|it| it.node().unwrap().set_sync_latency(Duration::from_millis(5)));
            let writing = async {
                let writer = &mut meter.session(machines.len() - 1, 0);
                ask(writer, "INSERT INTO t SELECT g, 0 FROM generate_series(1, 8) g").await.unwrap();
                for _ in 0..5 {
                    ask(writer, "UPDATE t SET n = n + 1").await.unwrap();
                    ask(writer, "BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE t; UPDATE t SET n = -n; COMMIT")
                        .await
                        .unwrap();
                    ask(writer, "UPDATE t SET n = n + 7 WHERE k = 1").await.unwrap();
                }
                is_done.set(true);
            };
            let reading = async {
                while !is_done.get() {
                    copy.advance().await;
                    meter.scenario.env.sleep(Duration::from_millis(1)).await;
                }
            };
            zip(writing, reading).await;
            assert_eq!(copy.is_right().await, is_right, "{shape:?}");
        });
    }
}

#[test]
fn a_closed_timestamp_outlasts_a_restart_with_an_earlier_clock() {
    let runs: [(Adjust, bool); 2] = [(|_| {}, true), (UNCLOSED, false)];
    for (adjust, is_kept) in runs {
        with_rows(SINGLE, adjust, async move |meter| {
            let (mut copy, machines) = (Mirror::new(meter), &meter.scenario.machines);
            machines.all[0].set_clock(WallClock { ahead_micros: 3_600_000_000, gains_micros: 0 });
            let closed = copy.shard.sequencer().next();
            copy.advance().await;
            drop(copy);
            machines.stop(&machines.all[0], true);
            machines.all[0].set_clock(WallClock { ahead_micros: 0, gains_micros: 0 });
            meter.scenario.begin_with_table().await;
            assert_eq!(meter.door(0, 1).coordinator.shard().sequencer().next() > closed, is_kept);
        });
    }
}

#[test]
fn a_reader_that_keeps_up_pays_only_for_changes() {
    for shape in SHAPES {
        with_rows(
            shape,
            |_| {},
            async move |meter| {
                let (mut copy, mut writer) = (Mirror::new(meter), meter.session(0, 0));
                let steps = copy.shard.router().traffic().change_steps.clone();
                for rows in [1000, 10_000] {
                    let fill = format!("INSERT INTO t SELECT generate_series({}, {rows}), 0", copy.rows.len() + 1);
                    ask(&mut writer, &fill).await.unwrap();
                    copy.advance().await;
                    let before = steps.get();
                    for round in 0..10 {
                        ask(&mut writer, &format!("INSERT INTO late VALUES ({})", rows + round)).await.unwrap();
                        let idle = meter.measure(1, async { assert_eq!(copy.advance().await, 0) }).await;
                        assert!(
                            idle.calls - idle.oracle_calls < 7.0 && steps.get() == before + 200 * round,
                            "{idle:?}"
                        );
                        let first = round * rows / 10;
                        ask(&mut writer, &format!("UPDATE t SET n = n + 1 WHERE k > {first} AND k <= {first} + 100"))
                            .await
                            .unwrap();
                        if round == 5 {
                            ask(&mut writer, "VACUUM t").await.unwrap();
                        }
                        meter.scenario.env.sleep(Duration::from_millis(50)).await;
                        assert_eq!(copy.advance().await, 100);
                    }
                    assert_eq!(steps.get() - before, 2000, "{shape:?}, {rows} rows");
                }
            },
        );
    }
}
