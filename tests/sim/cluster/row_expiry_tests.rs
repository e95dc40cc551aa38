//! The job that deletes expired rows, and publications beside other transactions and jobs.

use super::{
    clock_tests::{pass, shift_clock},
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

const DAY: i64 = 24 * 3600;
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

/// The problems of row expiry that `/health` of any node has, each with its remedy.
fn troubles(meter: &Meter) -> String {
    let all = meter.shards().flat_map(|shard| shard.status().troubles).filter(|it| it.message().contains("expir"));
    Vec::from_iter(all.map(|it| format!("{}. {}", it.message(), it.hint().unwrap_or_default()))).join("\n")
}

async fn until_troubles(meter: &Meter, wanted: impl Fn(&str) -> bool) {
    let deadline = meter.scenario.env.now() + Duration::from_secs(300);
    while !wanted(&troubles(meter)) {
        assert!(meter.scenario.env.now() < deadline, "other troubles: {}", troubles(meter));
        pass(&meter.scenario.env, 1).await;
    }
}

/// The node that runs the job, if each has one core.
fn runner(meter: &Meter) -> usize {
    meter.shards().position(|shard| shard.tablets().peek(system_tablet(&shard.catalog())).is_some()).unwrap()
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
                     WHEN 4 THEN '-infinity' ELSE now() - interval '5 days' END FROM generate_series(1, 230) n"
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
            until_troubles(&meter, |it| {
                it.contains("table public.t in database \"distdb\" cannot be deleted: SQLSTATE")
            })
            .await;
            ask(&mut holder, "COMMIT").await.unwrap();
            meter.setup(&["DROP TRIGGER f ON t", "DELETE FROM child"]).await;
            until(&meter, 0, "array_agg(k) = '{1}' FROM t").await;
            until_troubles(&meter, str::is_empty).await;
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
        let (runner, machines) = (runner(&meter), &meter.scenario.machines);
        machines.stop(&machines.all[runner], true);
        until(&meter, (runner + 1) % 3, "count(*) = 0 FROM t").await;
    });
}

/// Rows 1 to 10 have a day to live. The short `ttl` makes passes frequent.
const LIVING: &[&str] = &[
    "CREATE TABLE t (k int PRIMARY KEY, at timestamptz) WITH (ttl = '20 seconds', ttl_column = at)",
    "INSERT INTO t SELECT generate_series(1, 10), now() + interval '1 day'",
];
/// A row that has expired an hour ago by the true time, whatever the clocks show.
const ADD_EXPIRED: &str = "INSERT INTO t SELECT 0, min(at) - interval '25 hours' FROM t";

/// Asserts that the job goes on, and deletes no live row.
async fn assert_only_expired_rows_go(meter: &Meter) {
    pass(&meter.scenario.env, 15).await;
    ask(&mut meter.session(0, 0), ADD_EXPIRED).await.unwrap();
    until(meter, 0, "count(*) FILTER (WHERE k = 0) = 0 FROM t").await;
    assert!(holds(meter, 0, "count(*) = 10 FROM t").await);
}

#[test]
fn a_cluster_expires_rows_by_the_clocks_of_a_majority() {
    with_meter_of(small(6), SHAPES[1], |meter| async move {
        meter.setup(LIVING).await;
        let (runner, all) = (runner(&meter), &meter.scenario.machines.all);
        for days in [-31, 31] {
            shift_clock(&all[runner], days * DAY);
            assert_only_expired_rows_go(&meter).await;
            assert_eq!(troubles(&meter), "");
        }
        // Two clocks are ahead, but they do not agree.
        shift_clock(&all[(runner + 1) % 3], 60 * DAY);
        until_troubles(&meter, |it| it.contains("waits until the clocks of 2 of the 3 nodes agree")).await;
        let mut session = meter.session((runner + 2) % 3, 0);
        ask(&mut session, ADD_EXPIRED).await.unwrap();
        let refused = ask(&mut session, "SELECT distdb_confirm_clock()").await.unwrap_err();
        assert_eq!(refused.state().as_str(), "55000");
        pass(&meter.scenario.env, 15).await;
        assert!(holds(&meter, 0, "count(*) = 11 FROM t").await);
        // The control.
        shift_clock(&all[(runner + 1) % 3], 31 * DAY);
        until(&meter, 0, "count(*) = 0 FROM t").await;
        assert_eq!(troubles(&meter), "");
    });
}

#[test]
fn a_wrong_clock_and_a_right_one_are_no_majority() {
    with_meter_of(small(7), SHAPES[1], |meter| async move {
        meter.setup(LIVING).await;
        let (runner, machines) = (runner(&meter), &meter.scenario.machines);
        machines.stop(&machines.all[(runner + 1) % 3], false);
        shift_clock(&machines.all[runner], 31 * DAY);
        until_troubles(&meter, |it| it.contains("2 answer")).await;
        pass(&meter.scenario.env, 15).await;
        assert!(holds(&meter, runner, "count(*) = 10 FROM t").await);
        machines.start(&machines.all[(runner + 1) % 3]).unwrap();
        until_troubles(&meter, str::is_empty).await;
        assert_only_expired_rows_go(&meter).await;
    });
}

/// Cuts the power of the only node, and starts it with its clock so many seconds ahead.
async fn restart(meter: &Meter, ahead: i64) {
    let (env, machines) = (&meter.scenario.env, &meter.scenario.machines);
    machines.stop(&machines.all[0], true);
    shift_clock(&machines.all[0], ahead);
    machines.start(&machines.all[0]).unwrap();
    while machines.all[0].door(0).is_none() {
        pass(env, 1).await;
    }
}

#[test]
fn a_single_node_follows_a_large_jump_only_when_it_is_confirmed() {
    for shape in [SHAPES[0], Shape::Cluster { nodes: 1, cores: 1 }] {
        with_meter_of(small(8), shape, |meter| async move {
            meter.setup(LIVING).await;
            let machine = &meter.scenario.machines.all[0];
            shift_clock(machine, 31 * DAY);
            assert_only_expired_rows_go(&meter).await;
            assert!(troubles(&meter).contains("late by 31 days"), "{}", troubles(&meter));
            // A clock that comes back leaves no gap.
            shift_clock(machine, -31 * DAY);
            until_troubles(&meter, |it| it.contains("set back")).await;
            shift_clock(machine, 0);
            until_troubles(&meter, str::is_empty).await;
            for _ in 0..2 {
                restart(&meter, 31 * DAY).await;
                assert_only_expired_rows_go(&meter).await;
                assert!(troubles(&meter).contains("distdb_confirm_clock()"), "{}", troubles(&meter));
            }
            let mut session = meter.session(0, 0);
            ask(&mut session, "CREATE ROLE ann").await.unwrap();
            let refused = ask(&mut session, "SET LOCAL ROLE ann; SELECT distdb_confirm_clock()").await.unwrap_err();
            assert_eq!(refused.state().as_str(), "42501");
            ask(&mut session, "SELECT distdb_confirm_clock()").await.unwrap();
            until(&meter, 0, "count(*) = 0 FROM t").await;
            assert_eq!(troubles(&meter), "");
        });
    }
}

#[test]
fn a_single_node_catches_up_after_a_short_stop() {
    with_meter_of(small(9), SHAPES[0], |meter| async move {
        meter.setup(&[LIVING[0], "INSERT INTO t VALUES (1, now() + '5 minutes'), (2, now() + '1 hour')"]).await;
        // To the node, this is a stop of three minutes.
        restart(&meter, 180).await;
        pass(&meter.scenario.env, 170).await;
        assert!(troubles(&meter).contains("late by 00:03:00"), "{}", troubles(&meter));
        assert!(holds(&meter, 0, "count(*) = 2 FROM t").await);
        pass(&meter.scenario.env, 30).await;
        assert_eq!(troubles(&meter), "");
        assert!(holds(&meter, 0, "array_agg(k) = '{2}' FROM t").await);

        // Without a table that expires, no time is kept.
        meter.setup(&["DROP TABLE t"]).await;
        restart(&meter, 31 * DAY).await;
        meter.setup(&[LIVING[0], "INSERT INTO t VALUES (1, now())"]).await;
        until(&meter, 0, "count(*) = 0 FROM t").await;
        assert_eq!(troubles(&meter), "");
    });
}

#[test]
fn a_time_without_a_zone_expires_by_its_latest_instant() {
    for shape in SHAPES {
        with_meter_of(small(10), shape, |meter| async move {
            meter
                .setup(&[
                    // This name means UTC−12.
                    "SET timezone = 'Etc/GMT+12'",
                    "CREATE TABLE t (k int PRIMARY KEY, at timestamp) WITH (ttl = '3 hours', ttl_column = at, ttl_paused)",
                    "INSERT INTO t VALUES (1, now()), (2, now() - interval '2:50'), (3, now() - interval '3:10')",
                    "CREATE TABLE d (k int PRIMARY KEY, at date) WITH (ttl = '0 seconds', ttl_column = at, ttl_paused)",
                    "INSERT INTO d VALUES (1, current_date), (2, current_date - 1)",
                    "ALTER TABLE t RESET (ttl_paused); ALTER TABLE d RESET (ttl_paused)",
                ])
                .await;
            until(&meter, 0, "array_agg(k ORDER BY k) = '{1,2}' FROM t").await;
            until(&meter, 0, "array_agg(k) = '{1}' FROM d").await;
        });
    }
}

#[test]
fn policies_hide_no_row_from_the_job_but_still_bind_its_triggers() {
    for shape in SHAPES {
        with_meter_of(small(11), shape, |meter| async move {
            meter
                .setup(&[
                    "CREATE ROLE ann; GRANT CREATE ON SCHEMA public TO ann; SET ROLE ann",
                    "CREATE TABLE t (k int PRIMARY KEY, parent int REFERENCES t, at timestamptz); CREATE TABLE seen (rows int)",
                    "INSERT INTO t SELECT n, n % 250 + 1, now() - interval '1 year' FROM generate_series(1, 250) n",
                    "INSERT INTO t VALUES (0, NULL, NULL), (-1, NULL, NULL)",
                    "CREATE POLICY p ON t USING (k = 0); ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
                    "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
                       'BEGIN INSERT INTO seen SELECT count(*) FROM t; RETURN NULL; END'",
                    "CREATE TRIGGER f AFTER DELETE ON t EXECUTE FUNCTION f()",
                    "ALTER TABLE t SET (ttl = '1 second', ttl_column = at)",
                ])
                .await;
            until(&meter, 0, "array_agg(k ORDER BY k) = '{-1,0}' FROM t").await;
            assert!(holds(&meter, 0, "every(rows = 1) FROM seen").await);
        });
    }
}

#[test]
fn a_row_that_stays_without_an_error_is_reported() {
    with_meter_of(small(12), SHAPES[0], |meter| async move {
        meter
            .setup(&[
                LIVING[0],
                "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'",
                "CREATE TRIGGER f BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION f()",
                "INSERT INTO t VALUES (1, '-infinity')",
            ])
            .await;
        pass(&meter.scenario.env, 30).await;
        assert_eq!(troubles(&meter), "");
        until_troubles(&meter, |it| it.contains("a lock or a trigger keeps them")).await;
        meter.setup(&["UPDATE t SET at = NULL"]).await;
        until_troubles(&meter, str::is_empty).await;
    });
}

#[test]
fn a_locked_table_is_reported_before_its_pass_ends() {
    with_meter_of(small(13), SHAPES[0], |meter| async move {
        // Trying each of these rows takes over ten minutes.
        meter.setup(&[LIVING[0], "INSERT INTO t SELECT generate_series(1, 4000), now() + interval '1 min'"]).await;
        let mut holder = meter.session(0, 0);
        ask(&mut holder, "BEGIN; LOCK TABLE t IN SHARE MODE").await.unwrap();
        until_troubles(&meter, |it| it.contains("a lock or a trigger keeps them")).await;
        ask(&mut holder, "COMMIT").await.unwrap();
        until(&meter, 0, "count(*) < 4000 FROM t").await;
    });
}

/// Fills tables, lets the rows of `t` and `u` expire, and asserts what is left before a second pass can have begun.
fn after_one_pass(script: &'static [&'static str], left: &'static str) {
    for shape in SHAPES {
        with_meter_of(small(13), shape, move |meter| async move {
            meter.setup(script).await;
            let expire = "ALTER TABLE t SET (ttl = '1 day', ttl_column = at); ALTER TABLE IF EXISTS u SET (ttl = '2 days', ttl_column = at)";
            ask(&mut meter.session(0, 0), expire).await.unwrap();
            pass(&meter.scenario.env, 50).await;
            assert!(holds(&meter, 0, left).await, "{shape:?}: {}", troubles(&meter));
        });
    }
}

#[test]
fn chains_and_cycles_of_expired_rows_go_in_one_pass() {
    let script = &[
        "CREATE TABLE t (k int PRIMARY KEY, parent int REFERENCES t, at timestamptz DEFAULT '-infinity'); CREATE INDEX ON t (parent)",
        // A chain, pairs that span batches, and a chain that has a live row in its middle.
        "INSERT INTO t SELECT n, nullif(n - 1, 0) FROM generate_series(1, 220) n",
        "INSERT INTO t SELECT n, 1000 + (n + 210 - 1000) % 420 FROM generate_series(1000, 1419) n",
        "INSERT INTO t SELECT n, nullif(n - 1, 2000) FROM generate_series(2001, 2006) n; UPDATE t SET at = now() WHERE k = 2003",
    ];
    after_one_pass(script, "array_agg(k ORDER BY k) = '{2001,2002,2003}' FROM t");
}

#[test]
fn expired_rows_of_several_tables_go_in_one_pass() {
    let script = &[
        "CREATE TABLE t (a int, b text, next int, at timestamptz DEFAULT '-infinity', PRIMARY KEY (a, b))",
        "CREATE TABLE part (k int PRIMARY KEY, a int, b varchar(9), FOREIGN KEY (a, b) REFERENCES t ON DELETE CASCADE)",
        "CREATE TABLE u (k int UNIQUE, part int REFERENCES part ON DELETE RESTRICT, at date DEFAULT '-infinity')",
        "CREATE TABLE kept (u int REFERENCES u (k))",
        "INSERT INTO t SELECT n, n, n FROM generate_series(1, 9) n; INSERT INTO part SELECT a, a, b FROM t",
        "INSERT INTO u SELECT k, k FROM part; ALTER TABLE t ADD FOREIGN KEY (next) REFERENCES u (k) DEFERRABLE INITIALLY DEFERRED",
        // Of nine cycles, one has a live row, one a child that never expires, and one a row that a trigger refuses.
        "UPDATE u SET at = current_date - 1 WHERE k = 2; INSERT INTO kept VALUES (4)",
        "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE EXCEPTION ''no''; END'",
        "CREATE TRIGGER f AFTER DELETE ON u FOR EACH ROW WHEN (old.k = 7) EXECUTE FUNCTION f()",
    ];
    after_one_pass(script, "ARRAY(SELECT a FROM t UNION ALL SELECT k FROM u ORDER BY 1) = '{2,2,4,4,7,7}'");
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
