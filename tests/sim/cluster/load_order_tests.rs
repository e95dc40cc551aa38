//! Bulk loads of keys that other transactions write meanwhile. A load's version must be later than theirs, or scans and compactions
//! take a tombstone for the newest version.

use super::{
    commit_tests::{ask_until_answered, small},
    cost::{Meter, Shape, with_meter_of},
    load_tests::{begin_copy, lead_all},
    statement_tests::ask,
    *,
};
use distdb::{
    coordinator::{Session, VerifyScope},
    txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::RefCell, ops::RangeInclusive};

const ROWS: u64 = 300;
const SHAPES: [Shape; 2] = [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }];
/// On one tablet, and on several.
const LAYOUTS: [&str; 2] = ["PARTITION BY RANGE (id)", ""];

/// What a rival does beside a COPY of the ids from 1 on. The table has the row `(1, 1, 'old')` before.
#[derive(Clone, Copy, Debug)]
struct Case {
    /// The rival runs this before the COPY, which then waits for it.
    before: &'static str,
    /// And this during that wait.
    meanwhile: &'static str,
    /// The COPY's transaction goes on with this.
    after: &'static str,
    /// The COPY has sent its first packs before the rival begins.
    has_begun: bool,
    /// The bytes of the first row's text.
    first_bytes: usize,
}

const DELETE: Case =
    Case { before: "BEGIN; DELETE FROM t", meanwhile: "COMMIT", after: "SELECT 1", has_begun: false, first_bytes: 100 };
/// Scripts name these two. The few rows reach every tablet and stay in its buffer, and the rest is spilled.
const FEW: &str = "INSERT INTO t SELECT g, g, 'few' FROM generate_series(1, 20) g";
const REST: &str = "INSERT INTO t SELECT g, g, repeat('o', 100) FROM generate_series(21, 300) g";

/// Followers keep versions that were rolled back to a savepoint until their transaction ends.
const SAVEPOINT: Case =
    Case { before: "DELETE FROM t; COMMIT; BEGIN; SAVEPOINT s; FEW", meanwhile: "REST; ROLLBACK TO s", ..DELETE };

const CASES: [Case; 12] = [
    DELETE,
    Case { after: "SELECT id FROM t ORDER BY id LIMIT 1", ..DELETE },
    Case { after: "UPDATE t SET pad = 'new'", ..DELETE },
    Case { after: "CREATE INDEX ON t (length(pad), id)", ..DELETE },
    Case { after: "ALTER TABLE t ALTER pad TYPE varchar(40000) USING pad || 'y'", ..DELETE },
    Case { has_begun: true, ..DELETE },
    // All rows, which the rival spills.
    Case { before: "DELETE FROM t; FEW; REST; COMMIT; BEGIN; DELETE FROM t", ..DELETE },
    // Only index entries.
    Case {
        before: "BEGIN; UPDATE t SET id = 0, u = 2; COMMIT; BEGIN; UPDATE t SET u = 0",
        after: "DELETE FROM t WHERE id = 0",
        ..DELETE
    },
    Case { before: "DELETE FROM t; COMMIT; BEGIN; INSERT INTO t VALUES (5, 5, 'p'); DELETE FROM t", ..DELETE },
    // Long values.
    Case {
        before: "UPDATE t SET pad = repeat('o', 30000); COMMIT; BEGIN; DELETE FROM t",
        first_bytes: 30_000,
        ..DELETE
    },
    SAVEPOINT,
    Case { before: "DELETE FROM t; COMMIT; BEGIN; FEW", meanwhile: "REST; ROLLBACK", ..DELETE },
];

fn lines(ids: RangeInclusive<u64>, case: Case) -> String {
    ids.map(|id| format!("{id}\t{id}\t{}\n", "p".repeat(if id == 1 { case.first_bytes } else { 100 }))).collect()
}

async fn run(session: &mut Session, script: &str) {
    for statement in script.replace("FEW", FEW).replace("REST", REST).split("; ") {
        ask(session, statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    }
}

/// The ways of reading that do not give all rows.
async fn incomplete_reads(session: &mut Session) -> Vec<String> {
    let mut incomplete = Vec::new();
    for (query, expected) in [
        ("count(pad) FROM t", ROWS),
        ("count(*) FROM (SELECT pad FROM t ORDER BY id DESC LIMIT 1000) s", ROWS),
        ("count(*) FROM (SELECT u FROM t WHERE u > 0 ORDER BY u LIMIT 1000) s", ROWS),
        ("count(*) FROM t WHERE id = 1", 1),
        ("count(*) FROM t WHERE u = 2", 1),
        ("count(*) FROM t WHERE u = 5", 1),
    ] {
        let answer = ask(session, &format!("SELECT {query}")).await.unwrap_or_else(|error| error.to_string());
        if answer != format!("Int8({expected})\nSELECT 1") {
            incomplete.push(format!("{query}: {answer}"));
        }
    }
    incomplete
}

/// Runs a case in a new table, and leaves the loader's transaction open.
async fn load_beside(meter: &Meter, (loader, rival): (&mut Session, &mut Session), case: Case) {
    run(loader, "BEGIN ISOLATION LEVEL READ COMMITTED").await;
    begin_copy(loader, "t").await.unwrap();
    let sent_early = if case.has_begun { ROWS - 20 } else { 0 };
    let padding = lines(ROWS + 1..=ROWS + 20 * sent_early, case) + &lines(ROWS + 1 - sent_early..=ROWS, case);
    loader.copy_data(padding.as_bytes()).await.unwrap();
    meter.scenario.env.sleep(Duration::from_millis(100)).await;
    run(rival, case.before).await;
    let loading = async {
        loader.copy_data(lines(1..=ROWS - sent_early, case).as_bytes()).await.unwrap();
        loader.copy_done().await.unwrap();
        loader.end_batch().await.unwrap();
    };
    let writing = async {
        meter.scenario.env.sleep(Duration::from_millis(200)).await;
        run(rival, case.meanwhile).await;
    };
    zip(loading, writing).await;
    if case.has_begun {
        run(loader, &format!("DELETE FROM t WHERE id > {ROWS}")).await;
    }
}

fn create(layout: &str) -> String {
    format!(
        "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, pad text) {layout}; CREATE INDEX ON t (id, u); INSERT INTO t VALUES (1, 1, 'old')"
    )
}

async fn restart(scenario: &Scenario) {
    let machines = &scenario.machines;
    machines.all.iter().for_each(|machine| machines.stop(machine, true));
    machines.all.iter().for_each(|machine| machines.start(machine).unwrap());
    for machine in &machines.all {
        ask_until_answered(scenario, machine, "SELECT count(*) FROM t").await;
    }
}

/// Runs the cases with scans and compactions before and after the commit. Returns what was lost.
fn losses(shape: Shape, layout: &'static str, cases: &'static [Case], adjust: Adjust) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_meter_of(Plan { adjust, ..small(1) }, shape, async move |meter| {
        let (scenario, last) = (&meter.scenario, meter.scenario.machines.all.len() - 1);
        let note = |case: &Case, when: &str, lost: Vec<String>| {
            found.borrow_mut().extend(lost.iter().map(|lost| format!("{case:?}, {when}: {lost}")));
        };
        for case in cases {
            let (loader, rival, other) =
                (&mut meter.session(0, 0), &mut meter.session(last, 0), &mut meter.session(0, 0));
            run(other, &format!("DROP TABLE IF EXISTS t; {}", create(layout))).await;
            // An old snapshot keeps the tombstones.
            let reader = &mut meter.session(0, 0);
            run(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM late").await;
            load_beside(&meter, (loader, rival), *case).await;
            run(other, "VACUUM t").await;
            run(loader, case.after).await;
            note(case, "before the commit", incomplete_reads(loader).await);
            run(loader, "COMMIT").await;
            run(other, "VACUUM t").await;
            run(rival, "ROLLBACK").await;
            run(reader, "COMMIT").await;
            note(case, "after the commit", incomplete_reads(other).await);
            let (findings, _) = verify::run(meter.door(0, 0), VerifyScope::default()).await.unwrap();
            note(case, "verify", findings.into_iter().map(|finding| finding.message).collect());
        }
        restart(scenario).await;
        let session = &mut meter.session(last, 0);
        if last > 0 {
            lead_all(scenario, &scenario.machines.all[last]).await;
        }
        note(&cases[cases.len() - 1], "after a restart", incomplete_reads(session).await);
        // The tree takes new versions of those keys, whatever order it has.
        run(session, "UPDATE t SET pad = 'last'; VACUUM t; DELETE FROM t; VACUUM t").await;
        assert_eq!(ask(session, "SELECT count(pad) FROM t").await.unwrap(), "Int8(0)\nSELECT 1");
        assert_eq!(scenario.trace.take().1, [""; 0]);
    });
    result.take()
}

/// A load then fills one bulk from several packs.
fn large_bulks(options: &mut distdb::shard::Options) {
    options.transactions.load_bytes_max = 4 << 20;
    options.transactions.buffers_bytes_max = 16 << 20;
}

#[test]
fn a_load_on_one_node_keeps_the_keys_that_others_wrote_meanwhile() {
    for layout in LAYOUTS {
        assert_eq!(losses(SHAPES[0], layout, &CASES, large_bulks), [""; 0]);
    }
}

#[test]
fn a_load_in_a_cluster_keeps_the_keys_that_others_wrote_meanwhile() {
    for layout in LAYOUTS {
        assert_eq!(losses(SHAPES[1], layout, &CASES, large_bulks), [""; 0]);
    }
}

/// The control. Followers and replays get such versions from older releases, and must go on.
#[test]
fn a_bulk_with_an_early_version_loses_rows_and_stops_no_node() {
    let early: Adjust = |options| options.transactions.broken = Some(Broken::EarlyBulkVersions);
    for shape in SHAPES {
        for layout in LAYOUTS {
            assert_ne!(losses(shape, layout, &[DELETE], early), [""; 0], "{shape:?} {layout}");
        }
    }
    assert_ne!(losses(SHAPES[1], LAYOUTS[0], &[SAVEPOINT], early), [""; 0]);
}

/// Cuts the power right after a load that has waited for a commit on two cores, and reads the rows by key.
fn rows_by_key_after_a_power_cut(adjust: Adjust) -> i64 {
    let rows = Rc::new(Cell::new(0));
    let result = rows.clone();
    with_meter_of(Plan { adjust, ..small(1) }, SHAPES[0], async move |meter| {
        let (loader, rival) = (&mut meter.session(0, 0), &mut meter.session(0, 1));
        run(rival, &create(LAYOUTS[1])).await;
        run(rival, "INSERT INTO t SELECT g, g, 'old' FROM generate_series(2, 10) g").await;
        load_beside(&meter, (loader, rival), DELETE).await;
        run(loader, "COMMIT").await;
        restart(&meter.scenario).await;
        for id in 1..=10 {
            let query = format!("SELECT count(*) FROM t WHERE id = {id}");
            rows.set(
                rows.get() + ask_until_answered(&meter.scenario, &meter.scenario.machines.all[0], &query).await[0][0],
            );
        }
    });
    result.get()
}

#[test]
fn a_restart_replays_no_delete_above_a_load() {
    assert_eq!(rows_by_key_after_a_power_cut(|_| {}), 10);
    assert!(rows_by_key_after_a_power_cut(|options| options.transactions.broken = Some(Broken::ReplaysOverLoads)) < 10);
}

/// It writes a row now and then, and once loads many. That load succeeds, fails, or is rolled back afterwards.
const NESTING: &str = "CREATE FUNCTION nest(g int, way text) RETURNS text LANGUAGE plpgsql AS $$BEGIN
    IF g % 100 = 0 THEN INSERT INTO notes VALUES (-g, repeat('n', 500)); END IF;
    IF g = 1200 THEN BEGIN
        INSERT INTO notes SELECT CASE way WHEN 'duplicate' THEN x % 1900 ELSE x END, repeat('n', 300) FROM generate_series(1, 2000) x;
        IF way = 'raise' THEN RAISE 'undo'; END IF;
    EXCEPTION WHEN unique_violation OR raise_exception THEN NULL; END; END IF;
    RETURN repeat('v', 3000); END$$";

#[test]
fn a_load_and_the_loads_of_its_routines_stay_apart() {
    let outer = [
        "CREATE TABLE made AS SELECT g, nest(g, WAY) FROM generate_series(1, 2000) g",
        "CREATE MATERIALIZED VIEW made AS SELECT g, nest(g, WAY) FROM generate_series(1, 2000) g",
        "CREATE TABLE made AS SELECT g, '' AS nest FROM generate_series(1, 2000) g; ALTER TABLE made ALTER nest TYPE text USING nest(g, WAY)",
    ];
    for shape in SHAPES {
        with_meter_of(Plan { adjust: large_bulks, ..small(1) }, shape, async move |meter| {
            meter.setup(&["CREATE TABLE notes (n int PRIMARY KEY, pad text)", NESTING]).await;
            let session = &mut meter.session(0, 0);
            for script in outer {
                for (way, notes) in [("'keep'", 2020), ("'duplicate'", 20), ("'raise'", 20)] {
                    run(session, &format!("BEGIN; {}", script.replace("WAY", way))).await;
                    for end in ["SELECT 1", "COMMIT"] {
                        run(session, end).await;
                        let counts =
                            "SELECT count(*) FROM made WHERE nest > '' UNION ALL SELECT count(*) FROM notes ORDER BY 1";
                        let expected = format!("Int8({})\nInt8({})\nSELECT 2", notes.min(2000), notes.max(2000));
                        assert_eq!(ask(session, counts).await.unwrap(), expected, "{shape:?} {script} {way} {end}");
                    }
                    let kind = if script.contains("VIEW") { "MATERIALIZED VIEW" } else { "TABLE" };
                    run(session, &format!("DROP {kind} made; TRUNCATE notes")).await;
                }
            }
        });
    }
}
