//! The job that deletes expired rows, and publications beside other transactions and jobs.

use super::{
    commit_tests::small,
    cost::{Meter, Shape, with_meter_of},
    statement_tests::ask,
    verify,
};
use distdb::{
    catalog::{replacement, system_tablet},
    coordinator::VerifyScope,
};
use futures_lite::future::zip;
use std::time::Duration;

const SHAPES: [Shape; 2] = [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }];

async fn holds(meter: &Meter, node: usize, condition: &str) -> bool {
    let answer = ask(&mut meter.session(node, 0), &format!("SELECT {condition}")).await;
    answer.is_ok_and(|answer| answer.starts_with("Bool(true)"))
}

async fn until(meter: &Meter, node: usize, condition: &str) {
    let env = &meter.scenario.env;
    let deadline = env.now() + Duration::from_secs(300);
    while !holds(meter, node, condition).await {
        assert!(env.now() < deadline, "never true: {condition}");
        env.sleep(Duration::from_millis(500)).await;
    }
}

#[test]
fn only_expired_rows_go_whatever_the_key() {
    let tables = [
        ("plain", "k int PRIMARY KEY, v text UNIQUE, at timestamptz", ""),
        ("pair", "k int, v varchar(9), at timestamp(0), PRIMARY KEY (v, k)", ", replication = 'leader'"),
        ("keyless", "k int, v text, at date", ""),
    ];
    for shape in SHAPES {
        with_meter_of(small(1), shape, move |meter| async move {
            for (name, columns, more) in tables {
                let create =
                    format!("CREATE TABLE {name} ({columns}) WITH (ttl = '3 days', ttl_column = at, ttl_paused{more})");
                let fill = format!(
                    "INSERT INTO {name} SELECT n, n, CASE n WHEN 1 THEN NULL WHEN 2 THEN now() - interval '1 day' WHEN 3 THEN 'infinity' \
                     WHEN 4 THEN '-infinity' ELSE now() - interval '3 days' END FROM generate_series(1, 230) n"
                );
                meter.setup(&[&create, &format!("CREATE INDEX ON {name} (at)"), &fill]).await;
            }
            meter.scenario.env.sleep(Duration::from_secs(3)).await;
            for (name, ..) in tables {
                assert!(holds(&meter, 0, &format!("count(*) = 230 FROM {name}")).await, "{name} is paused");
                meter.setup(&[&format!("ALTER TABLE {name} RESET (ttl_paused)")]).await;
                until(&meter, 0, &format!("array_agg(k ORDER BY k) = '{{1,2,3}}' FROM {name}")).await;
            }
            assert!(verify::run(meter.door(0, 0), VerifyScope::default()).await.unwrap().0.is_empty());
        });
    }
}

#[test]
fn locked_and_refused_rows_hold_up_no_others() {
    for shape in SHAPES {
        with_meter_of(small(2), shape, |meter| async move {
            meter
                .setup(&[
                    "CREATE ROLE ann; GRANT CREATE ON SCHEMA public TO ann",
                    "CREATE TABLE t (k int PRIMARY KEY, at timestamptz) WITH (ttl = '10s', ttl_column = at)",
                    "CREATE TABLE child (kept int REFERENCES t, gone int REFERENCES t ON DELETE CASCADE)",
                    "CREATE TABLE seen (name text); GRANT INSERT ON seen TO ann; ALTER TABLE t OWNER TO ann",
                    "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                       IF old.k = 4 THEN CREATE TEMP TABLE scratch (a int); END IF;
                       IF old.k = 5 THEN RESET SESSION AUTHORIZATION; END IF;
                       INSERT INTO seen VALUES (current_user); RETURN old; END $$",
                    "CREATE TRIGGER f BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION f()",
                    "INSERT INTO t SELECT generate_series(1, 12), now(); INSERT INTO child VALUES (3, NULL), (NULL, 9)",
                ])
                .await;
            let mut holder = meter.session(0, 0);
            ask(&mut holder, "BEGIN; UPDATE t SET at = 'infinity' WHERE k = 1; SELECT k FROM t WHERE k = 2 FOR SHARE")
                .await
                .unwrap();
            until(&meter, 0, "array_agg(k ORDER BY k) = '{1,2,3,4,5}' FROM t").await;
            assert!(holds(&meter, 0, "count(*) = 1 FROM child").await);
            assert!(holds(&meter, 0, "count(*) = 7 AND every(name = 'ann') FROM seen").await);
            ask(&mut holder, "COMMIT").await.unwrap();
            meter.setup(&["DROP TRIGGER f ON t", "DELETE FROM child"]).await;
            until(&meter, 0, "array_agg(k) = '{1}' FROM t").await;
        });
    }
}

/// Starts a pass over the 450 rows of `t`, and returns when it has found all and deleted some.
async fn start_slow_pass(meter: &Meter) {
    meter
        .setup(&[
            "CREATE TABLE t (k int PRIMARY KEY, at timestamptz) WITH (partitions = 1)",
            "INSERT INTO t SELECT generate_series(1, 450), now() - interval '1 day'",
            "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(2); RETURN NULL; END'",
            "CREATE TRIGGER f AFTER DELETE ON t EXECUTE FUNCTION f()",
            "ALTER TABLE t SET (ttl = '1 hour', ttl_column = at)",
        ])
        .await;
    until(meter, 0, "count(*) BETWEEN 250 AND 449 FROM t").await;
}

#[test]
fn a_row_that_a_pass_has_found_stays_after_a_refresh_or_a_longer_ttl() {
    let changes = [
        ("UPDATE t SET at = now() WHERE k > 440", "count(*) = 10"),
        ("ALTER TABLE t SET (ttl = '2 days')", "count(*) >= 250"),
        // The control.
        ("UPDATE t SET at = at + '1 minute' WHERE k > 440", "count(*) = 0"),
    ];
    for (change, left) in changes {
        with_meter_of(small(3), SHAPES[0], move |meter| async move {
            start_slow_pass(&meter).await;
            ask(&mut meter.session(0, 0), change).await.unwrap();
            meter.scenario.env.sleep(Duration::from_secs(30)).await;
            assert!(holds(&meter, 0, &format!("{left} FROM t")).await, "{change}");
        });
    }
}

#[test]
fn another_node_takes_over_the_job() {
    with_meter_of(small(4), SHAPES[1], |meter| async move {
        start_slow_pass(&meter).await;
        let runner = meter.shards().position(|shard| shard.tablets().peek(system_tablet(&shard.catalog())).is_some());
        let (runner, machines) = (runner.unwrap(), &meter.scenario.machines);
        machines.stop(&machines.all[runner], true);
        until(&meter, (runner + 1) % 3, "count(*) = 0 FROM t").await;
    });
}

#[test]
fn a_publication_and_a_concurrent_schema_change_do_not_both_win() {
    with_meter_of(small(5), SHAPES[1], |meter| async move {
        meter.setup(&["CREATE TABLE t (k int PRIMARY KEY, v int)", "INSERT INTO t VALUES (1, 1)"]).await;
        let (mut first, mut second) = (meter.session(0, 0), meter.session(1, 0));
        let rivals = [
            ("CREATE PUBLICATION p", "42710"),
            ("ALTER TABLE t DROP v", "2BP01"),
            ("ALTER TABLE t SET UNLOGGED", "55000"),
            ("ALTER TABLE t SET (replication = 'leader')", "55000"),
            ("DROP TABLE t", ""),
        ];
        for (rival, state) in rivals {
            ask(&mut first, "DROP PUBLICATION IF EXISTS p").await.unwrap();
            ask(&mut first, "BEGIN; CREATE PUBLICATION p FOR TABLE t (k, v)").await.unwrap();
            let commit = async {
                meter.scenario.env.sleep(Duration::from_secs(2)).await;
                ask(&mut first, "COMMIT").await.unwrap();
            };
            let (outcome, ()) = zip(ask(&mut second, rival), commit).await;
            assert_eq!(outcome.err().map_or(String::new(), |error| error.state().as_str().into()), state, "{rival}");
            assert_eq!(replacement::pending(&meter.door(1, 0).coordinator.shard().catalog()).count(), 0);
        }
        assert!(holds(&meter, 2, "count(*) = 0 FROM pg_publication_rel").await);
    });
}
