//! How the costs of loops, triggers and foreign keys grow, on one node and on three. They are counted in calls of tablets and in the
//! steps of `base/steps.rs`. Each bound has a control: a statement that has to do the work, and must exceed it.

use super::{
    Plan,
    cost::{Meter, Shape, with_meter, with_meter_of},
    statement_tests::ask,
    tests::plan,
};
use distdb::{base::steps, shard};

const SHAPES: [Shape; 2] = [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }];

/// The steps of a script, and its calls and fragments.
async fn cost_of(meter: &Meter, script: &str) -> (usize, usize) {
    let before = steps::taken();
    let cost = meter.statements(&mut meter.session(0, 0), 1, |_| script.to_owned()).await;
    let counts = (steps::taken() - before, (cost.calls + cost.fragments) as usize);
    println!("{counts:?}: {script:.150}");
    counts
}

fn loop_of(declared: &str, rounds: usize, body: &str) -> String {
    format!("DO $$ DECLARE n int := {rounds}; {declared} BEGIN FOR i IN 1..n LOOP {body} END LOOP; END $$")
}

async fn grows_linearly(meter: &Meter, declared: &str, body: &str) -> bool {
    let (small, _) = cost_of(meter, &loop_of(declared, 300, body)).await;
    let (large, _) = cost_of(meter, &loop_of(declared, 1200, body)).await;
    large <= 6 * small + 100
}

#[test]
fn loops_over_arrays_texts_and_documents_take_linear_work() {
    const ARRAYS: &str = "a int[]; b int[] := array_fill(1, ARRAY[n]); s bigint := 0;";
    const TEXTS: &str = "s text := ''; v varchar := ''; k int;";
    const DOCUMENTS: &str = "j jsonb := (SELECT jsonb_agg(g) FROM generate_series(1, n) g); t json := j; x text; \
        o jsonb := (SELECT jsonb_object_agg(g, g) FROM generate_series(1, n) g) || jsonb_build_object('all', j);";
    with_meter(SHAPES[0], |meter| async move {
        for (declared, body) in [
            (ARRAYS, "a[i] := i;"),
            (ARRAYS, "a[n - i] := i; b[-2 * i] := i;"),
            (ARRAYS, "a := array_append(a, i);"),
            (ARRAYS, "a := a || i || ARRAY[b[i], cardinality(a)];"),
            (ARRAYS, "b[i] := coalesce(b[i - 1], 0) + array_length(b, 1); s := s + b[i];"),
            (TEXTS, "s := s || i || ','; v := v || 'x';"),
            (DOCUMENTS, "x := j -> i; x := j ->> -i; x := jsonb_array_length(j);"),
            (DOCUMENTS, "x := o -> 'all' ->> i; x := o #>> ARRAY['all', i::text]; x := o -> i::text; x := o ? 'k';"),
        ] {
            assert!(grows_linearly(&meter, declared, body).await, "{body}");
        }
        for (declared, control) in [
            (ARRAYS, "a := b; b[i] := i;"),
            (ARRAYS, "a[n - i] := i; s := cardinality(a);"),
            (TEXTS, "s := s || 'x'; k := length(s);"),
            (DOCUMENTS, "x := t -> i;"),
        ] {
            assert!(!grows_linearly(&meter, declared, control).await, "{control}");
        }
    });
}

#[test]
fn arithmetic_needs_no_general_evaluation() {
    const NUMBERS: &str = "s bigint := 0; m numeric := 0; f float8 := 1;";
    with_meter(SHAPES[0], |meter| async move {
        let body = "s := s + i % 7; m := m + i * 0.5; IF s > i THEN f := sqrt(f + i); END IF; EXIT WHEN s < 0;";
        assert!(cost_of(&meter, &loop_of(NUMBERS, 500, body)).await.0 < 50);
        assert!(cost_of(&meter, &loop_of(NUMBERS, 500, "s := pg_trigger_depth();")).await.0 >= 500);
    });
}

/// A rollback visits only the writes that are still in memory.
fn keep_writes_in_memory(options: &mut shard::Options) {
    let options = &mut options.transactions;
    (options.buffer_bytes_max, options.load_bytes_min, options.load_bytes_max) = (1 << 20, 1 << 20, 1 << 20);
}

#[test]
fn a_caught_error_undoes_only_its_own_writes() {
    const EARLIER: usize = 1000;
    const ROUNDS: usize = 40;
    for shape in SHAPES {
        with_meter_of(Plan { adjust: keep_writes_in_memory, ..plan(1) }, shape, move |meter| async move {
            meter.setup(&["CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id)"]).await;
            let after_writes = |script: String| {
                format!("BEGIN; INSERT INTO t SELECT -generate_series(1, {EARLIER}); {script}; ROLLBACK")
            };
            let body = "BEGIN INSERT INTO t VALUES (i / 2); EXCEPTION WHEN unique_violation THEN NULL; END;";
            let (caught, _) = cost_of(&meter, &after_writes(loop_of("", 2 * ROUNDS, body))).await;
            assert!(caught < 4 * EARLIER, "{shape:?}");
            let saved = (0..ROUNDS).map(|n| format!("SAVEPOINT s{n}; INSERT INTO t VALUES ({n}); ROLLBACK TO s{n}"));
            let (repeated, _) = cost_of(&meter, &after_writes(Vec::from_iter(saved).join("; "))).await;
            assert!(repeated < 4 * EARLIER, "{shape:?}");
            let one = after_writes("SAVEPOINT s; INSERT INTO t VALUES (0); ROLLBACK TO s".into());
            assert!(cost_of(&meter, &one).await.0 >= EARLIER, "{shape:?}: a visit of all keys is not counted");
        });
    }
}

#[test]
fn a_caught_error_calls_only_the_tablets_that_it_concerns() {
    const ROUNDS: usize = 50;
    for shape in SHAPES {
        with_meter(shape, move |meter| async move {
            meter.setup(&["CREATE TABLE t (id int PRIMARY KEY)"]).await;
            let mut calls = Vec::new();
            for body in ["NULL;", "n := i / 0;", "INSERT INTO t VALUES (i);", "INSERT INTO t VALUES (i), (i + 1);"] {
                let guarded = loop_of("", ROUNDS, &format!("BEGIN {body} EXCEPTION WHEN OTHERS THEN NULL; END;"));
                let script = format!("BEGIN; INSERT INTO t SELECT generate_series(1, 100); {guarded}; ROLLBACK");
                calls.push(cost_of(&meter, &script).await.1);
            }
            let rounds = Vec::from_iter(calls.iter().map(|all| (all + ROUNDS / 2 - calls[0]) / ROUNDS));
            assert!(rounds[1] == 0 && rounds[2] == 1 && rounds[3] > 2, "{shape:?}: {calls:?}");
        });
    }
}

#[test]
fn a_caught_duplicate_leaves_no_lock() {
    for shape in SHAPES {
        with_meter(shape, move |meter| async move {
            meter.setup(&["CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t SELECT generate_series(1, 9)"]).await;
            let body = "BEGIN INSERT INTO t VALUES (i); EXCEPTION WHEN unique_violation THEN NULL; END;";
            let (mut session, mut other) = (meter.session(0, 0), meter.session(0, 0));
            // The tenth key is new, and is the control.
            for (rounds, locks) in [(9, 0), (10, 1)] {
                ask(&mut session, &format!("BEGIN; {}", loop_of("", rounds, body))).await.unwrap();
                assert_eq!(meter.shards().map(|shard| shard.status().transactions.locks).sum::<usize>(), locks);
                let locked = ask(&mut other, "BEGIN; SET LOCAL lock_timeout = '1s'; LOCK TABLE t").await;
                assert_eq!(locked.is_ok(), locks == 0, "{shape:?}: {locked:?}");
                ask(&mut other, "ROLLBACK").await.unwrap();
                ask(&mut session, "ROLLBACK").await.unwrap();
            }
        });
    }
}

const ROWS: usize = 600;
const TRIGGERS: [&str; 5] = [
    "CREATE TABLE t (id int PRIMARY KEY, v int, at timestamptz)",
    "CREATE TABLE audit (id bigint GENERATED ALWAYS AS IDENTITY (CACHE 1000) PRIMARY KEY, v int CHECK (v >= 0))",
    "CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.at := now(); RETURN NEW; END'",
    "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS \
     'BEGIN INSERT INTO audit (v) VALUES (NEW.v); RETURN NEW; END'",
    "CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM 1; RETURN NEW; END'",
];

#[test]
fn loops_and_triggers_send_their_rows_together() {
    for shape in SHAPES {
        with_meter(shape, move |meter| async move {
            meter.setup(&TRIGGERS).await;
            let insert = "INSERT INTO t VALUES (i, i);";
            for level in ["READ COMMITTED", "SERIALIZABLE"] {
                let script = format!("BEGIN ISOLATION LEVEL {level}; {}; ROLLBACK", loop_of("", ROWS, insert));
                assert!(cost_of(&meter, &script).await.1 < ROWS / 3, "{shape:?} {level}");
            }
            let control = loop_of("", ROWS, &format!("{insert} PERFORM 1;"));
            assert!(cost_of(&meter, &control).await.1 >= ROWS, "{shape:?}");
            for (timing, function, is_control) in
                [("BEFORE", "touch", false), ("AFTER", "note", false), ("BEFORE", "look", true)]
            {
                let trigger = format!("TRIGGER t {timing} UPDATE ON t FOR EACH ROW EXECUTE FUNCTION {function}()");
                meter.setup(&[&format!("CREATE OR REPLACE {trigger}")]).await;
                let (_, calls) = cost_of(&meter, "UPDATE t SET v = v + 1").await;
                assert!(if is_control { calls >= ROWS } else { calls < ROWS / 3 }, "{shape:?} {function}");
            }
        });
    }
}

#[test]
fn foreign_keys_are_validated_and_cascade_in_batches() {
    for shape in SHAPES {
        with_meter(shape, move |meter| async move {
            let mut calls = Vec::new();
            for rows in [300, 1200] {
                let script = format!(
                    "CREATE TABLE p{rows} (id int PRIMARY KEY); CREATE TABLE c{rows} (id int PRIMARY KEY, p bigint, a int); \
                     CREATE INDEX ON c{rows} (p); CREATE INDEX ON c{rows} (a); INSERT INTO p{rows} SELECT generate_series(0, {rows} / 5); \
                     INSERT INTO c{rows} SELECT n, n / 5, n FROM generate_series(1, {rows}) n"
                );
                meter.setup(&[&script]).await;
                let add = format!("ALTER TABLE c{rows} ADD FOREIGN KEY (p) REFERENCES p{rows} ON DELETE CASCADE");
                calls.push([cost_of(&meter, &add).await.1, cost_of(&meter, &format!("DELETE FROM p{rows}")).await.1]);
            }
            assert!(calls[0].iter().zip(calls[1]).all(|(small, large)| large < 2 * small), "{shape:?}: {calls:?}");
        });
    }
}
