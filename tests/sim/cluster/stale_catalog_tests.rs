//! A node that was cut off during a schema change gets a statement before it has heard of the change.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{plan, with_table, with_table_of},
    *,
};
use distdb::{coordinator::Startup, node::client::run_script, txn::Broken};

const TABLE: &str = "DROP TABLE IF EXISTS d, fresh; CREATE TABLE d (id INT PRIMARY KEY, a INT); CREATE INDEX d_a ON d (a); \
                     INSERT INTO d SELECT g, g FROM generate_series(1, 20) g";
const TRUNCATE: &str = "TRUNCATE d; INSERT INTO d VALUES (1000, 7)";
const BY_KEY: &str = "SELECT a FROM d WHERE id = 7";
const BY_INDEX: &str = "SELECT id FROM d WHERE a = 7";
const NO_ROW: &str = "SELECT 0";
const NEW_ROW: &str = "Int4(1000)\nSELECT 1";

/// What the third node answers to `query` right after it has missed `change`.
async fn after_missing(scenario: &Scenario, change: &str, query: &str) -> String {
    after_missing_with(scenario, (TABLE, "RESET ROLE"), change, query).await
}

/// The same after a script of the writer and one of the reader.
async fn after_missing_with(scenario: &Scenario, setup: (&str, &str), change: &str, query: &str) -> String {
    after_missing_as(scenario, "distdb", setup, change, query).await
}

/// The same for a reader with this user name.
async fn after_missing_as(scenario: &Scenario, user: &str, setup: (&str, &str), change: &str, query: &str) -> String {
    let Scenario { env, machines, .. } = scenario;
    env.sleep(BALANCED).await;
    let (others, stale) = (&machines.all[..2], &machines.all[2]);
    let startup = Startup { user: user.into(), database: "distdb".into(), ..Startup::default() };
    let reader = &mut stale.door(0).expect("it serves").coordinator.open_session(startup).unwrap();
    let writer = &mut session(&others[0]);
    ask(writer, setup.0).await.unwrap();
    ask(reader, setup.1).await.unwrap();
    for other in others {
        machines.simulation.cut(stale.address, other.address);
        machines.simulation.cut(other.address, stale.address);
    }
    env.sleep(Duration::from_secs(6)).await;
    ask(writer, change).await.unwrap();
    assert!(shard(stale).catalog().version() < shard(&others[0]).catalog().version());
    machines.simulation.mend_all();
    ask(reader, query).await.unwrap_or_else(|error| format!("{error:?}"))
}

#[test]
fn a_node_that_missed_a_schema_change_answers_from_the_new_schema() {
    with_table(|scenario| async move {
        let recreate = "DROP TABLE d; CREATE TABLE d (id INT PRIMARY KEY, a INT); INSERT INTO d VALUES (1000, 7)";
        for (change, query, expected) in [
            (TRUNCATE, BY_KEY, NO_ROW),
            (TRUNCATE, BY_INDEX, NEW_ROW),
            (TRUNCATE, "BEGIN; SELECT a FROM d WHERE id = 7", NO_ROW),
            (TRUNCATE, "SELECT (SELECT max(id) FROM d)", NEW_ROW),
            (TRUNCATE, "INSERT INTO d VALUES (7, 7) ON CONFLICT DO NOTHING", "INSERT 0 1"),
            (TRUNCATE, "DELETE FROM d", "DELETE 1"),
            (recreate, BY_KEY, NO_ROW),
            (recreate, BY_INDEX, NEW_ROW),
            ("DROP INDEX d_a; DELETE FROM d WHERE id = 7", BY_INDEX, NO_ROW),
            ("ALTER TABLE d ADD COLUMN b INT DEFAULT 1000", "SELECT b FROM d WHERE id = 7", NEW_ROW),
            (
                "ALTER TABLE d DROP COLUMN a",
                "SELECT count(*) FROM pg_indexes WHERE indexname = 'd_a'",
                "Int8(0)\nSELECT 1",
            ),
            ("CREATE TABLE fresh (id INT); INSERT INTO fresh VALUES (1000)", "SELECT * FROM fresh", NEW_ROW),
        ] {
            assert_eq!(after_missing(&scenario, change, query).await, expected, "{query} after {change}");
        }
    });
}

#[test]
fn a_tablet_that_trusts_the_schema_of_a_read_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::TrustsReadSchemas);
    with_table_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        assert_eq!(after_missing(&scenario, TRUNCATE, BY_KEY).await, "Int4(7)\nSELECT 1");
    });
}

const GUARDED: &str = "DROP TABLE IF EXISTS d CASCADE; CREATE TABLE d (id INT PRIMARY KEY, a INT); INSERT INTO d VALUES (7, 7); \
                       CREATE OR REPLACE FUNCTION is_open() RETURNS bool STABLE RETURN true; \
                       ALTER TABLE d ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON d TO team USING (is_open()); \
                       CREATE VIEW v AS SELECT * FROM d; GRANT SELECT (id, a) ON d TO clerk; GRANT SELECT ON v TO clerk; \
                       GRANT team TO clerk";
const LEAVE: &str = "REVOKE team FROM clerk";
const ALL_ROWS: &str = "SELECT a FROM d";
const BY_KEY_IN_BLOCK: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT a FROM d WHERE id = 7";

/// What the third node shows to a role right after it has missed each change that takes the only row from that role.
async fn after_missing_revocations(scenario: &Scenario, cases: &[(&str, &str)]) -> Vec<String> {
    scenario.env.sleep(BALANCED).await;
    ask(&mut session(&scenario.machines.all[0]), "CREATE ROLE clerk; CREATE ROLE team").await.unwrap();
    let mut answers = Vec::new();
    for (change, query) in cases {
        answers.push(after_missing_with(scenario, (GUARDED, "SET ROLE clerk"), change, query).await);
    }
    answers
}

#[test]
fn a_node_that_missed_a_revocation_shows_no_row() {
    with_table(|scenario| async move {
        let close = "CREATE OR REPLACE FUNCTION is_open() RETURNS bool STABLE RETURN false";
        let cases = [
            (LEAVE, ALL_ROWS),
            (LEAVE, BY_KEY),
            (LEAVE, BY_KEY_IN_BLOCK),
            (close, ALL_ROWS),
            ("CREATE OR REPLACE VIEW v AS SELECT * FROM d WHERE a < 0", "SELECT a FROM v"),
            ("REVOKE SELECT (a) ON d FROM clerk", BY_KEY),
        ];
        let mut answers = after_missing_revocations(&scenario, &cases).await;
        assert!(answers.pop().is_some_and(|error| error.contains("permission denied")));
        assert_eq!(answers, [NO_ROW; 5]);
    });
}

/// In about one of five tries the row's leader answers before the system tablet, whose epoch would name the catalog.
#[test]
fn a_timestamp_from_the_leader_of_a_row_does_not_hide_a_revocation() {
    for seed in 2..=8 {
        with_table_of(plan(seed), async move |scenario| {
            let answers = after_missing_revocations(&scenario, &[(LEAVE, BY_KEY_IN_BLOCK); 2]).await;
            assert_eq!(answers, [NO_ROW; 2], "seed {seed}");
        });
    }
}

#[test]
fn a_node_that_missed_a_new_role_does_not_take_it_for_the_administrator() {
    with_table(|scenario| async move {
        scenario.env.sleep(BALANCED).await;
        ask(&mut session(&scenario.machines.all[0]), "CREATE ROLE clerk; CREATE ROLE team").await.unwrap();
        let setup = (&*format!("{GUARDED}; GRANT ALL ON d TO PUBLIC"), "RESET ROLE");
        for (user, role, query, expected) in [
            ("ann", "ann", ALL_ROWS, NO_ROW),
            ("bob", "bob", BY_KEY, NO_ROW),
            ("cid", "cid", "DELETE FROM d WHERE id = 7", "DELETE 0"),
            ("dan", "other", BY_KEY, "Int4(7)\nSELECT 1"),
        ] {
            let change = format!("CREATE USER {role}");
            assert_eq!(after_missing_as(&scenario, user, setup, &change, query).await, expected, "{query} as {user}");
        }
    });
}

#[test]
fn a_plan_from_before_a_missed_revocation_is_caught() {
    let keeps_plan: Adjust = |options| options.transactions.broken = Some(Broken::KeepsFirstPlan);
    let trusts_plan: Adjust = |options| options.transactions.broken = Some(Broken::TrustsReadSchemas);
    for (adjust, query) in [(keeps_plan, ALL_ROWS), (trusts_plan, BY_KEY)] {
        with_table_of(Plan { adjust, ..plan(1) }, move |scenario| async move {
            assert_eq!(after_missing_revocations(&scenario, &[(LEAVE, query)]).await, ["Int4(7)\nSELECT 1"]);
        });
    }
}

const WRITABLE: &str = "DROP TABLE IF EXISTS d, c, e; CREATE TABLE d (id INT PRIMARY KEY, a INT); \
                        INSERT INTO d SELECT g, 0 FROM generate_series(1, 9) g; CREATE TABLE e (id INT PRIMARY KEY); \
                        CREATE TABLE c (id INT PRIMARY KEY, d INT REFERENCES d); GRANT ALL ON d, c, e TO team; GRANT team TO clerk";
const CHANGED_ROWS: &str = "SELECT sum(a) + (SELECT count(*) FROM c) + (SELECT count(*) FROM e) FROM d";
const WRITES: [&str; 5] = [
    "INSERT INTO e VALUES (KEY)",
    "INSERT INTO e VALUES (KEY), (KEY + 1)",
    "INSERT INTO c VALUES (KEY, KEY)",
    "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO e VALUES (KEY); COMMIT",
    "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE d SET a = 1 WHERE id = KEY; COMMIT",
];

/// The writes that the third node makes for a role right after it has missed that the role lost its privileges.
async fn written_after_missing_revocation(scenario: &Scenario) -> Vec<&'static str> {
    scenario.env.sleep(BALANCED).await;
    let administrator = &mut session(&scenario.machines.all[0]);
    ask(administrator, "CREATE ROLE clerk; CREATE ROLE team").await.unwrap();
    let mut written = Vec::new();
    for form in WRITES {
        // For a partition that the node has led itself, it looks for the new leader until the catalog has arrived.
        for key in ["5", "6", "7", "8"] {
            let write = form.replace("KEY", key);
            let answer = after_missing_with(scenario, (WRITABLE, "SET ROLE clerk"), LEAVE, &write).await;
            let is_refused = answer.starts_with("42501") || answer.starts_with("40001");
            let changed = ask(administrator, CHANGED_ROWS).await.unwrap();
            assert_eq!(is_refused, changed == "Int8(0)\nSELECT 1", "{write}: {answer}, {changed}");
            if !is_refused {
                written.push(form);
                break;
            }
        }
    }
    written
}

#[test]
fn a_node_that_missed_a_revocation_writes_no_row() {
    with_table(|scenario| async move {
        assert_eq!(written_after_missing_revocation(&scenario).await, [""; 0]);
    });
}

#[test]
fn a_tablet_that_trusts_the_plan_of_a_write_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::TrustsReadSchemas);
    with_table_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        // The catalog arrives before the other two are done.
        let written = written_after_missing_revocation(&scenario).await;
        assert!([0, 3, 4].iter().all(|&form| written.contains(&WRITES[form])), "{written:?}");
    });
}

#[test]
fn a_cursor_from_before_a_schema_change_reads_on() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (writer, reader) = (&mut session(&machines.all[0]), &mut session(&machines.all[2]));
        ask(writer, TABLE).await.unwrap();
        ask(reader, "BEGIN; DECLARE c CURSOR FOR SELECT count(*) FROM d").await.unwrap();
        ask(writer, TRUNCATE).await.unwrap();
        assert_eq!(ask(reader, "FETCH c").await.unwrap(), "Int8(20)\nFETCH 1");
    });
}

#[test]
fn a_scan_in_a_transaction_block_survives_a_concurrent_index_build() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        ask(&mut session(&machines.all[0]), TABLE).await.unwrap();
        for (changer, reader) in [(0, 1), (1, 2), (2, 0)] {
            let (changer, reader) = (&mut session(&machines.all[changer]), &mut session(&machines.all[reader]));
            let is_done = std::cell::Cell::new(false);
            let changes = async {
                for _ in 0..3 {
                    ask(changer, "CREATE INDEX CONCURRENTLY ON d (id, a)").await.unwrap();
                }
                is_done.set(true);
            };
            let reads = async {
                while !is_done.get() {
                    ask(reader, "BEGIN").await.unwrap();
                    assert_eq!(ask(reader, "SELECT count(*) FROM d").await.unwrap(), "Int8(20)\nSELECT 1");
                    ask(reader, "ROLLBACK").await.unwrap();
                }
            };
            futures_lite::future::zip(changes, reads).await;
        }
    });
}

/// The errors of cursors that are declared and read while another session runs `change` a few times.
async fn errors_of_cursors(Scenario { env, machines, .. }: &Scenario, change: &str) -> Vec<String> {
    env.sleep(BALANCED).await;
    let (is_done, mut errors) = (std::cell::Cell::new(false), Vec::new());
    for (changer, reader) in [(0, 1), (1, 2), (2, 2)] {
        let (changer, reader) = (&mut session(&machines.all[changer]), &mut session(&machines.all[reader]));
        ask(changer, TABLE).await.unwrap();
        let changes = async {
            for _ in 0..3 {
                ask(changer, change).await.unwrap();
            }
            is_done.set(true);
        };
        let reads = async {
            while !is_done.take() {
                match ask(reader, "BEGIN; DECLARE c CURSOR FOR SELECT count(*) FROM d; FETCH c").await {
                    Ok(answer) => assert_eq!(answer, "Int8(20)\nFETCH 1"),
                    Err(error) => errors.push(error.to_string()),
                }
                ask(reader, "ROLLBACK").await.unwrap();
            }
        };
        futures_lite::future::zip(changes, reads).await;
    }
    errors
}

const NEW_INDEXES: [&str; 2] = ["CREATE INDEX CONCURRENTLY ON d (id, a)", "CREATE INDEX ON d (id, a)"];

#[test]
fn a_cursor_survives_new_indexes_and_statistics_of_its_table() {
    with_table(|scenario| async move {
        for change in NEW_INDEXES.into_iter().chain(["ANALYZE d"]) {
            assert_eq!(errors_of_cursors(&scenario, change).await, [""; 0], "{change}");
        }
    });
}

#[test]
fn a_tablet_that_takes_a_new_index_for_another_table_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsReadableVersions);
    with_table_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        assert!(!errors_of_cursors(&scenario, NEW_INDEXES[0]).await.is_empty());
    });
}

/// The errors of statements on one table whose fragments read the catalog, while another node changes other tables.
async fn errors_beside_schema_changes(Scenario { env, machines, .. }: &Scenario) -> Vec<String> {
    env.sleep(BALANCED).await;
    let setup = "CREATE TYPE mood AS ENUM ('low', 'high'); CREATE TABLE moods (id INT PRIMARY KEY, m mood); \
                 INSERT INTO moods SELECT g, 'low' FROM generate_series(1, 20) g; \
                 CREATE FUNCTION having_mood(mood) RETURNS bigint STABLE RETURN (SELECT count(*) FROM moods WHERE m = $1)";
    ask(&mut session(&machines.all[0]), setup).await.unwrap();
    let (is_done, mut errors) = (std::cell::Cell::new(false), Vec::new());
    for (changer, reader) in [(0, 1), (1, 1), (2, 0), (2, 2)] {
        let (changer, reader) = (&mut session(&machines.all[changer]), &mut session(&machines.all[reader]));
        let changes = async {
            for _ in 0..10 {
                ask(changer, "CREATE SCHEMA other").await.unwrap();
                ask(changer, "DROP SCHEMA other").await.unwrap();
            }
            is_done.set(true);
        };
        let reads = async {
            while !is_done.take() {
                // A cursor cannot start over, so no retry hides an error.
                let fetch = "BEGIN; DECLARE c CURSOR FOR SELECT having_mood('low'); FETCH c";
                match ask(reader, fetch).await {
                    Ok(answer) => assert_eq!(answer, "Int8(20)\nFETCH 1"),
                    Err(error) => errors.push(error.message().to_owned()),
                }
                ask(reader, "ROLLBACK").await.unwrap();
            }
        };
        futures_lite::future::zip(changes, reads).await;
    }
    errors
}

#[test]
fn a_schema_change_fails_no_query_of_other_tables() {
    with_table(|scenario| async move { assert_eq!(errors_beside_schema_changes(&scenario).await, [""; 0]) });
}

#[test]
fn a_sender_that_keeps_its_catalog_back_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::KeepsCatalogBack);
    with_table_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        let errors = errors_beside_schema_changes(&scenario).await;
        assert!(errors.iter().any(|error| error == "the catalog has another version on another node"), "{errors:?}");
    });
}

/// Each change, and whether it takes access away.
const ACCESS_CHANGES: [(&str, bool); 17] = [
    ("CREATE ROLE guest LOGIN; GRANT team TO guest; GRANT ALL ON d TO guest", false),
    ("CREATE TABLE fresh (id INT); ALTER TABLE fresh OWNER TO team", false),
    ("ALTER ROLE guest CREATEDB", false),
    ("BEGIN; SAVEPOINT s; REVOKE ALL ON d FROM guest; ROLLBACK TO s; COMMENT ON TABLE d IS 'x'; COMMIT", false),
    ("BEGIN; REVOKE ALL ON d FROM guest; COMMIT", true),
    ("REVOKE SELECT ON m FROM clerk", true),
    ("REVOKE SELECT (a) ON d FROM clerk", true),
    ("REVOKE USAGE ON SCHEMA public FROM PUBLIC", true),
    ("REVOKE EXECUTE ON FUNCTION pg_sleep(float8) FROM PUBLIC", true),
    (LEAVE, true),
    ("ALTER ROLE guest NOLOGIN", true),
    ("ALTER ROLE guest VALID UNTIL '2001-01-01'", true),
    ("DROP ROLE guest", true),
    ("REASSIGN OWNED BY team TO clerk", true),
    ("ALTER TABLE fresh ENABLE ROW LEVEL SECURITY", true),
    ("DROP POLICY p ON d", true),
    ("CREATE OR REPLACE VIEW v AS SELECT * FROM d WHERE a < 0", true),
];

#[test]
fn a_revocation_warns_of_the_node_that_it_has_not_reached() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (others, stale) = (&machines.all[..2], &machines.all[2]);
        let (writer, reader) = (&mut session(&others[0]), &mut session(stale));
        let multi = "CREATE TABLE m (id INT PRIMARY KEY) WITH (replication = 'multi'); GRANT SELECT ON m TO clerk";
        for script in ["CREATE ROLE clerk; CREATE ROLE team", GUARDED, multi] {
            ask(writer, script).await.unwrap();
        }
        ask(reader, "SET ROLE clerk; SET distdb.read_quorum = 'one'").await.unwrap();
        for other in others {
            machines.simulation.cut(stale.address, other.address);
            machines.simulation.cut(other.address, stale.address);
        }
        env.sleep(Duration::from_secs(6)).await;
        let name = shard(stale).router().topology().name_of(shard(stale).router().network().unwrap().own());
        let warning = format!("the change of access has not reached node {name}");
        for (change, revokes) in ACCESS_CHANGES {
            run_script(writer, change).await.unwrap();
            let told = Vec::from_iter(writer.take_notices().iter().map(|notice| notice.error.message().to_owned()));
            assert_eq!(told, Vec::from_iter(revokes.then(|| warning.clone())), "{change}");
        }
        assert_eq!(ask(reader, "SELECT * FROM public.m WHERE id = 1").await.unwrap(), NO_ROW);

        machines.simulation.mend_all();
        env.sleep(BALANCED).await;
        run_script(writer, "REVOKE SELECT ON v FROM clerk").await.unwrap();
        assert!(!writer.has_notices());
        assert_eq!(ask(reader, "SELECT * FROM public.m WHERE id = 1").await.unwrap_err().state().as_str(), "42501");
    });
}
