//! What a snapshot shows after other transactions' schema changes, and after its own transaction's locks.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
    *,
};
use distdb::coordinator::Session;
use futures_lite::future::zip;

/// Two sessions, on different nodes if there are several.
struct Pair {
    env: Env,
    one: Session,
    two: Session,
}

/// Runs a test on a single node and in a cluster.
pub(super) fn on_both_shapes(test: impl AsyncFn(&Meter, usize) + Copy + 'static) {
    for (shape, second) in [(Shape::Single { cores: 2 }, 0), (Shape::Cluster { nodes: 3, cores: 1 }, 1)] {
        with_meter(shape, async move |meter| test(&meter, second).await);
    }
}

fn with_pair(test: impl AsyncFn(&mut Pair) + Copy + 'static) {
    on_both_shapes(async move |meter, second| {
        test(&mut Pair { env: meter.scenario.env.clone(), one: meter.session(0, 0), two: meter.session(second, 0) })
            .await
    });
}

/// The values in the first column of the last result, or the SQLSTATE.
pub(super) async fn told(session: &mut Session, text: &str) -> String {
    match ask(session, text).await {
        Ok(lines) => Vec::from_iter(lines.lines().rev().skip(1)).join(" "),
        Err(error) => error.state().as_str().to_owned(),
    }
}

pub(super) async fn done(session: &mut Session, text: &str) {
    ask(session, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

impl Pair {
    /// Begins again with an empty schema `public`.
    async fn reset(&mut self, tables: &str) {
        done(&mut self.one, "ROLLBACK").await;
        done(&mut self.two, "ROLLBACK").await;
        done(&mut self.one, "DROP SCHEMA public CASCADE; CREATE SCHEMA public").await;
        done(&mut self.one, tables).await;
    }

    /// The answer to the first session's statement, which waits until the second session commits.
    async fn after_commit(&mut self, waiting: &str) -> String {
        let committing = async {
            self.env.sleep(Duration::from_millis(300)).await;
            done(&mut self.two, "COMMIT").await;
        };
        zip(told(&mut self.one, waiting), committing).await.0
    }
}

const SEATS: &str = "CREATE TABLE seats (id INT PRIMARY KEY, hall INT, price INT); \
                     INSERT INTO seats SELECT g, g, 1 FROM generate_series(1, 400) g; \
                     CREATE INDEX by_hall ON seats (hall) INCLUDE (price); ANALYZE seats";

#[test]
fn a_read_through_an_index_that_is_gone_is_not_taken_as_unchanged() {
    with_pair(async |pair| {
        for change in ["REINDEX INDEX CONCURRENTLY by_hall", "DROP INDEX by_hall", "REINDEX TABLE seats"] {
            pair.reset(SEATS).await;
            let count = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM seats WHERE hall = 0";
            assert_eq!(told(&mut pair.one, count).await, "Int8(0)");
            done(&mut pair.two, change).await;
            done(&mut pair.two, &format!("{count}; INSERT INTO seats VALUES (500, 0, 1); COMMIT")).await;
            let skewed = told(&mut pair.one, "INSERT INTO seats VALUES (501, 0, 1); COMMIT").await;
            assert_eq!(skewed, "40001", "{change}");

            pair.reset(SEATS).await;
            assert_eq!(told(&mut pair.one, "BEGIN; SELECT price FROM seats WHERE hall = 3").await, "Int4(1)");
            done(&mut pair.two, change).await;
            done(&mut pair.two, "UPDATE seats SET price = price + 5 WHERE id = 3").await;
            assert_eq!(told(&mut pair.one, "UPDATE seats SET price = 2 WHERE id = 3").await, "40001", "{change}");
        }
        // Changes that leave the index and the columns alone are no conflict.
        pair.reset(SEATS).await;
        done(&mut pair.one, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM seats WHERE hall = 0").await;
        done(&mut pair.two, "CREATE INDEX ON seats (price); ALTER TABLE seats ADD note TEXT").await;
        done(&mut pair.one, "INSERT INTO seats VALUES (501, 0, 1); COMMIT").await;
    });
}

const PRICES: &str = "CREATE TABLE prices (id INT PRIMARY KEY, cents INT); INSERT INTO prices VALUES (1, 7); \
                      CREATE TABLE spare (id INT PRIMARY KEY, cents INT); CREATE TABLE other (id INT PRIMARY KEY)";
const FILL_SPARE: &str = "INSERT INTO spare SELECT * FROM prices; ALTER TABLE prices RENAME TO former";

#[test]
fn an_old_snapshot_shows_no_rows_that_never_existed() {
    with_pair(async |pair| {
        let changes = [
            "ALTER TABLE prices ADD c INT; UPDATE prices SET c = cents; ALTER TABLE prices DROP cents; \
             ALTER TABLE prices RENAME c TO cents"
                .to_owned(),
            format!("{FILL_SPARE}; ALTER TABLE spare RENAME TO prices"),
            format!("{FILL_SPARE}; CREATE VIEW prices AS SELECT * FROM spare"),
        ];
        for change in &changes {
            for query in ["SELECT cents FROM prices", "SELECT cents FROM prices WHERE id = 1"] {
                for (first, expected) in [(query, "40001"), ("SELECT * FROM other", "Int4(7)")] {
                    pair.reset(PRICES).await;
                    done(&mut pair.one, &format!("BEGIN; {first}")).await;
                    done(&mut pair.two, change).await;
                    assert_eq!(told(&mut pair.one, query).await, expected, "{first}; {change}; {query}");
                }
            }
            pair.reset(PRICES).await;
            done(&mut pair.one, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT cents FROM prices WHERE id = 1").await;
            done(&mut pair.two, change).await;
            done(&mut pair.two, "UPDATE prices SET cents = 8").await;
            assert_eq!(told(&mut pair.one, "INSERT INTO other VALUES (7); COMMIT").await, "40001", "{change}");
        }
        // A new column matters only to the statements that read it.
        pair.reset(PRICES).await;
        done(&mut pair.one, "BEGIN; SELECT cents FROM prices").await;
        done(&mut pair.two, "ALTER TABLE prices ADD net INT; UPDATE prices SET net = cents, cents = 9").await;
        done(&mut pair.one, "INSERT INTO prices VALUES (2, 0); DELETE FROM prices WHERE id = 2").await;
        assert_eq!(told(&mut pair.one, "SELECT cents FROM prices").await, "Int4(7)");
        assert_eq!(told(&mut pair.one, "SELECT net FROM prices").await, "40001");
    });
}

#[test]
fn a_transaction_reads_its_own_index_only_if_that_fits_its_snapshot() {
    with_pair(async |pair| {
        let index = "CREATE INDEX by_price ON seats (price)";
        let is_read = async |session: &mut Session| {
            told(session, "EXPLAIN SELECT id FROM seats WHERE price = 5").await.contains("by_price")
        };
        for index in [index.to_owned(), format!("DO $$BEGIN {index}; END$$")] {
            pair.reset(SEATS).await;
            done(&mut pair.one, "BEGIN; SELECT sum(price) FROM seats").await;
            done(&mut pair.two, "UPDATE seats SET price = 5 WHERE id = 9").await;
            done(&mut pair.one, &index).await;
            assert_eq!(told(&mut pair.one, "SELECT id FROM seats WHERE price = 5").await, "", "{index}");
            done(&mut pair.one, "COMMIT").await;
            assert_eq!(told(&mut pair.one, "SELECT id FROM seats WHERE price = 5").await, "Int4(9)", "{index}");

            // The snapshot stays under a cursor, but the table has not changed.
            pair.reset(SEATS).await;
            done(&mut pair.one, &format!("BEGIN; DECLARE c CURSOR FOR SELECT 1; SELECT 1 FROM seats; {index}")).await;
            assert!(is_read(&mut pair.one).await, "{index}");
        }
    });
}

#[test]
fn a_concurrent_refresh_leaves_old_snapshots_their_rows() {
    with_pair(async |pair| {
        let view = "CREATE MATERIALIZED VIEW offers AS SELECT * FROM prices; CREATE UNIQUE INDEX ON offers (id); \
                    CREATE INDEX ON offers ((cents + 1))";
        pair.reset(&format!("{PRICES}; {view}")).await;
        let refresh = "REFRESH MATERIALIZED VIEW CONCURRENTLY offers";
        assert_eq!(told(&mut pair.one, "BEGIN; SELECT cents FROM offers").await, "Int4(7)");
        done(&mut pair.two, "UPDATE prices SET cents = 8").await;
        done(&mut pair.two, refresh).await;
        for query in ["SELECT cents FROM offers", "SELECT cents FROM offers WHERE id = 1"] {
            assert_eq!(told(&mut pair.one, query).await, "Int4(7)");
            assert_eq!(told(&mut pair.two, query).await, "Int4(8)");
        }
        assert_eq!(told(&mut pair.two, "DELETE FROM offers").await, "42809");
        // A refresh at the old snapshot replaces the rows that it does not see.
        done(&mut pair.one, &format!("{refresh}; {refresh}; COMMIT")).await;
        assert_eq!(told(&mut pair.two, "SELECT cents FROM offers").await, "Int4(7)");
    });
}

const LOANS: &str = "CREATE TABLE books (id INT PRIMARY KEY); INSERT INTO books VALUES (1); \
                     CREATE TABLE loans (id INT PRIMARY KEY, book INT); CREATE TABLE notes (id INT PRIMARY KEY)";
const COUNT_LOANS: &str = "SELECT count(*) FROM loans WHERE book = 1";

#[test]
fn the_snapshot_follows_a_lock_unless_something_read_has_changed() {
    with_pair(async |pair| {
        let locks = [
            "SELECT id FROM books WHERE id = 1 FOR UPDATE",
            "SELECT pg_advisory_xact_lock(4)",
            "LOCK TABLE books",
            "CREATE TABLE own (k INT); SELECT * FROM own; ALTER TABLE books ADD IF NOT EXISTS title TEXT",
        ];
        for lock in locks {
            let held = lock.rsplit("; ").next().unwrap_or(lock);
            pair.reset(LOANS).await;
            done(&mut pair.one, "BEGIN; SELECT * FROM notes").await;
            done(&mut pair.two, &format!("BEGIN; {held}; INSERT INTO loans VALUES (1, 1)")).await;
            assert_ne!(pair.after_commit(lock).await, "40001");
            // It moves once, when the lock is granted.
            done(&mut pair.two, "INSERT INTO loans VALUES (2, 1)").await;
            assert_eq!(told(&mut pair.one, COUNT_LOANS).await, "Int8(1)", "{lock}");

            for (first, expected) in [
                ("SELECT * FROM notes", "Int8(1)"),
                ("SELECT * FROM notes; SAVEPOINT s; ALTER TABLE notes ADD n INT; ROLLBACK TO s", "Int8(1)"),
                ("SAVEPOINT s; INSERT INTO notes VALUES (1); ROLLBACK TO s", "Int8(1)"),
                ("SAVEPOINT s; DELETE FROM books WHERE id = 1; ROLLBACK TO s", "Int8(1)"),
                ("DO $$BEGIN FOR i IN 2..300 LOOP PERFORM FROM loans WHERE id = i; END LOOP; END$$", "Int8(1)"),
                ("DO $$BEGIN FOR i IN -300..1 LOOP PERFORM FROM loans WHERE id = i; END LOOP; END$$", "Int8(0)"),
                (COUNT_LOANS, "Int8(0)"),
                ("SELECT (SELECT max(id) FROM notes WHERE id >= books.id + 0 * random()) FROM books", "Int8(1)"),
                ("SELECT (SELECT max(id) FROM loans WHERE id >= books.id + 0 * random()) FROM books", "Int8(0)"),
                ("DECLARE c CURSOR FOR SELECT * FROM notes", "Int8(0)"),
            ] {
                pair.reset(LOANS).await;
                done(&mut pair.one, &format!("BEGIN; {first}")).await;
                done(&mut pair.two, "INSERT INTO loans VALUES (1, 1)").await;
                done(&mut pair.one, lock).await;
                assert_eq!(told(&mut pair.one, COUNT_LOANS).await, expected, "{first}; {lock}");
            }
        }
    });
}

#[test]
fn what_a_rolled_back_change_has_read_still_counts() {
    with_pair(async |pair| {
        let many = "DO $$BEGIN FOR i IN 1..300 LOOP UPDATE spare SET cents = i WHERE id = 1; END LOOP; END$$";
        for (change, result) in [
            ("UPDATE prices SET cents = cents - 1 WHERE id = 1 RETURNING cents", "Int4(6)"),
            ("UPDATE prices SET cents = 1 / (cents - 7) WHERE id = 1", "22012"),
            ("UPDATE prices SET cents = 1 / (cents - 7)", "22012"),
            (format!("{many}; DELETE FROM prices WHERE id = 1 RETURNING cents").as_str(), "Int4(7)"),
        ] {
            for (level, last, expected) in [
                ("REPEATABLE READ", "LOCK other; SELECT cents FROM prices", "Int4(7)"),
                ("REPEATABLE READ", "UPDATE prices SET cents = 0 WHERE id = 1", "40001"),
                ("SERIALIZABLE", "INSERT INTO other VALUES (1); COMMIT", "40001"),
            ] {
                pair.reset(&format!("{PRICES}; INSERT INTO spare VALUES (1, 0)")).await;
                done(&mut pair.one, &format!("BEGIN ISOLATION LEVEL {level}; SAVEPOINT s")).await;
                assert_eq!(told(&mut pair.one, change).await, result);
                done(&mut pair.one, "ROLLBACK TO s; RELEASE s").await;
                done(&mut pair.two, "UPDATE prices SET cents = 8").await;
                assert_eq!(told(&mut pair.one, last).await, expected, "{level}; {change}; {last}");
            }
        }
    });
}

#[test]
fn the_snapshot_keeps_a_row_that_has_caused_a_duplicate_key() {
    with_pair(async |pair| {
        let insert = "INSERT INTO prices VALUES (1, 0)";
        let caught = format!("DO $$BEGIN {insert}; EXCEPTION WHEN unique_violation THEN END$$");
        for (attempt, result) in [(insert, "23505"), (caught.as_str(), "")] {
            pair.reset(PRICES).await;
            done(&mut pair.one, "BEGIN; SAVEPOINT s").await;
            assert_eq!(told(&mut pair.one, attempt).await, result);
            done(&mut pair.one, "ROLLBACK TO s").await;
            done(&mut pair.two, "DELETE FROM prices").await;
            assert_eq!(told(&mut pair.one, "UPDATE prices SET cents = 0 WHERE id = 1").await, "40001", "{attempt}");
        }
    });
}

#[test]
fn a_statement_that_takes_a_new_lock_in_each_attempt_ends_beside_a_busy_table() {
    with_pair(async |pair| {
        pair.reset(&format!("{PRICES}; CREATE SEQUENCE attempts")).await;
        let routine = "DO $$BEGIN PERFORM FROM other; PERFORM pg_sleep(0.1); \
                       PERFORM pg_advisory_xact_lock(nextval('attempts')); \
                       INSERT INTO spare SELECT * FROM prices; END$$; SELECT currval('attempts') BETWEEN 3 AND 9";
        let updating = async {
            for _ in 0..200 {
                done(&mut pair.two, "UPDATE prices SET cents = cents + 1 WHERE id = 1").await;
                pair.env.sleep(Duration::from_millis(10)).await;
            }
        };
        assert_eq!(zip(told(&mut pair.one, routine), updating).await.0, "Bool(true)");
    });
}

#[test]
fn a_routine_that_cannot_run_again_and_begins_with_a_lock_sees_the_previous_holder() {
    with_pair(async |pair| {
        let note = "INSERT INTO notes SELECT count(*) FROM loans";
        for lock in
            ["PERFORM pg_advisory_xact_lock(4)", "LOCK TABLE books", "ALTER TABLE books ADD IF NOT EXISTS n INT"]
        {
            for routine in [
                format!("DO $$BEGIN {lock}; {note}; COMMIT; END$$"),
                format!("BEGIN; DO $$BEGIN {lock}; {note}; CREATE TABLE own (k INT); END$$; COMMIT"),
            ] {
                pair.reset(LOANS).await;
                done(&mut pair.two, &format!("BEGIN; DO $$BEGIN {lock}; END$$; INSERT INTO loans VALUES (1, 1)")).await;
                assert_eq!(pair.after_commit(&routine).await, "", "{routine}");
                assert_eq!(told(&mut pair.two, "SELECT id FROM notes").await, "Int4(1)", "{routine}");
            }
        }
    });
}

const GUARD: &str = "CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN \
                     PERFORM FROM books WHERE id = NEW.book FOR UPDATE; \
                     IF EXISTS (SELECT FROM loans WHERE book = NEW.book AND id <> NEW.id) THEN RAISE 'lent'; END IF; \
                     RETURN NEW; END$$";
const BEFORE: &str = "CREATE TRIGGER guard BEFORE INSERT ON loans FOR EACH ROW EXECUTE FUNCTION guard()";
const DEFERRED: &str = "CREATE CONSTRAINT TRIGGER guard AFTER INSERT ON loans INITIALLY DEFERRED \
                        FOR EACH ROW EXECUTE FUNCTION guard()";
const LOCK_BOOK: &str = "BEGIN; SELECT FROM books FOR UPDATE";
/// More rows on each tablet than `REREAD_ROWS_MAX`.
const MANY_LOANS: &str = "INSERT INTO loans SELECT -g, 0 FROM generate_series(1, 15000) g";

#[test]
fn a_statement_that_locks_and_then_reads_runs_again_or_fails() {
    with_pair(async |pair| {
        let lend = "INSERT INTO loans VALUES (2, 1)";
        let caught = "BEGIN INSERT INTO books VALUES (1 + 1); RAISE 'no'; EXCEPTION WHEN OTHERS THEN END";
        let many_reads = "DO $$BEGIN FOR i IN 1..300 LOOP PERFORM FROM notes WHERE id = i; END LOOP; END$$";
        for (setup, statement, expected) in [
            (BEFORE, lend.to_owned(), "P0001"),
            (BEFORE, format!("BEGIN; SELECT * FROM notes; {lend}"), "P0001"),
            (BEFORE, format!("BEGIN; SELECT * FROM notes; DO $$BEGIN {caught}; {lend}; END$$"), "P0001"),
            (BEFORE, format!("EXPLAIN ANALYZE {lend}"), "P0001"),
            (BEFORE, format!("DO $$BEGIN {lend}; COMMIT; END$$"), "P0001"),
            (BEFORE, format!("DO $$BEGIN COMMIT; {lend}; END$$"), "40001"),
            (format!("{MANY_LOANS}; {BEFORE}").as_str(), lend.to_owned(), "P0001"),
            (DEFERRED, lend.to_owned(), "P0001"),
            (DEFERRED, format!("BEGIN; {many_reads}; {lend}; COMMIT"), "P0001"),
            (DEFERRED, format!("BEGIN; {lend}; SET CONSTRAINTS ALL IMMEDIATE"), "40001"),
        ] {
            pair.reset(&format!("{LOANS}; {GUARD}; {setup}")).await;
            done(&mut pair.two, &format!("{LOCK_BOOK}; INSERT INTO loans VALUES (1, 1)")).await;
            assert_eq!(pair.after_commit(&statement).await, expected, "{setup}; {statement}");
        }
        // The first attempt fails because of a row that is gone.
        for (lock, trigger) in [
            (" FOR UPDATE", BEFORE),
            ("; LOCK books", BEFORE),
            (" FOR UPDATE", DEFERRED),
            (" FOR UPDATE; CREATE TABLE IF NOT EXISTS own (k INT)", DEFERRED),
        ] {
            let guard = GUARD.replace(" FOR UPDATE", lock);
            pair.reset(&format!("{LOANS}; INSERT INTO loans VALUES (1, 1); {guard}; {trigger}")).await;
            done(&mut pair.two, &format!("{LOCK_BOOK}; DELETE FROM loans")).await;
            assert_eq!(pair.after_commit(lend).await, "", "{lock}; {trigger}");
        }
    });
}

#[test]
fn a_lock_that_only_the_second_attempt_takes_makes_it_run_again() {
    on_both_shapes(async |meter, second| {
        let env = &meter.scenario.env;
        let mut pair = Pair { env: env.clone(), one: meter.session(0, 0), two: meter.session(second, 0) };
        let mut third = meter.session(second, 0);
        let migration = "DO $$BEGIN PERFORM FROM books; \
                         ALTER TABLE loans ADD b INT; UPDATE loans SET b = book; ALTER TABLE loans ALTER b SET NOT NULL; \
                         ALTER TABLE notes ADD n INT; UPDATE notes SET n = id; END$$; SELECT n FROM notes";
        for (first_holder, second_holder, statement, expected) in [
            (
                "SELECT FROM books WHERE id = 1 FOR UPDATE; DELETE FROM loans",
                "INSERT INTO loans VALUES (9, 2)",
                "INSERT INTO loans VALUES (2, 1), (3, 2)",
                "P0001",
            ),
            ("INSERT INTO loans VALUES (9, 2)", "INSERT INTO notes VALUES (5)", migration, "Int4(5)"),
        ] {
            let rows = "INSERT INTO books VALUES (2); INSERT INTO loans VALUES (1, 1)";
            pair.reset(&format!("{LOANS}; {rows}; {GUARD}; {BEFORE}")).await;
            done(&mut pair.two, &format!("BEGIN; {first_holder}")).await;
            done(&mut third, &format!("BEGIN; {second_holder}")).await;
            let committing = async {
                env.sleep(Duration::from_millis(800)).await;
                done(&mut third, "COMMIT").await;
            };
            assert_eq!(zip(pair.after_commit(statement), committing).await.0, expected, "{statement}");
        }
    });
}

#[test]
fn a_migration_copies_the_rows_of_the_writers_that_it_waited_for() {
    with_pair(async |pair| {
        let steps = "INSERT INTO notes VALUES (0); ALTER TABLE loans RENAME TO former; \
                     INSERT INTO notes SELECT id FROM former WHERE book = 1; DROP TABLE former";
        let routine = format!("DO $$BEGIN PERFORM FROM books; CREATE TABLE own (k INT); {steps}; END$$");
        for (rows, migration) in [
            ("", routine.clone()),
            ("", format!("BEGIN; SELECT * FROM books; {routine}; COMMIT")),
            (MANY_LOANS, routine.clone()),
            (MANY_LOANS, format!("BEGIN; SELECT FROM loans WHERE book = 9; {steps}; COMMIT")),
        ] {
            pair.reset(&format!("{LOANS}; {rows}")).await;
            done(&mut pair.two, "BEGIN; INSERT INTO loans VALUES (1, 1)").await;
            assert_eq!(pair.after_commit(&migration).await, "", "{rows}; {migration}");
            assert_eq!(told(&mut pair.two, "SELECT count(*) FROM notes").await, "Int8(2)", "{rows}; {migration}");
        }
    });
}
