//! AS OF SYSTEM TIME with an interval or a parameter.

use super::{
    clock_tests::pass,
    cost::with_meter_of,
    history_tests::{set_retention, small_plan},
    shared_snapshot_tests::{SHAPES, outcome},
};
use distdb::base::system_time::show;

const SETUP: &str = "CREATE TABLE t AS SELECT 1 AS n; CREATE TABLE gone AS SELECT 1 AS n;
    CREATE TABLE wider AS SELECT 1 AS n; CREATE TABLE replaced AS SELECT 1 AS n; CREATE ROLE ann;
    CREATE FUNCTION ago(i interval) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM t @ i); END';
    CREATE FUNCTION rows_at(w text) RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT n FROM t @ w'";
const CHANGES: &str = "UPDATE t SET n = 2; DROP TABLE gone, replaced; ALTER TABLE wider ADD m int;
    CREATE TABLE replaced (n int); GRANT SELECT ON replaced TO ann";

/// The changes were 10 seconds ago. `#` is a time before them.
const CASES: &str = "
SELECT n FROM t @ '-20s' => 1
SELECT n FROM t @ '-1s' => 2
SELECT old.n FROM t @ '20 seconds ago' old => 1
SELECT n FROM t @ '-00:00:20' => 1
SELECT n FROM t @ INTERVAL '-20' SECOND AS x => 1
SELECT n FROM t @ INTERVAL '-20' MINUTE => 72000
SELECT n FROM t @ ('-20s'::interval) => 1
SELECT n FROM t @ TIMESTAMP WITH TIME ZONE '#' => 1
SELECT n FROM t @ '#'::timestamp => 1
SELECT n FROM gone @ '-20s' => 1
SELECT * FROM wider @ '-20s' => 1
SELECT a.n + b.n FROM t a @ '-20s', t b @ '-1s' => 3
SELECT n FROM t @ '20s' => 22023
SELECT n FROM t @ NULL => 22023
SELECT n FROM t @ '-infinity' => 22023
SELECT n FROM t @ 'now' => 22023
SELECT n FROM t @ 'soon' => 22007
SELECT n FROM t @ now() => 0A000
SELECT n FROM t @ '#'::timestamptz - '1s' => 0A000
SELECT n FROM t @ '-1s':: => 0A000
SELECT (SELECT n FROM t @ w) FROM (SELECT '-1s' AS w) s => 42703
CREATE VIEW v AS SELECT n FROM t @ '-1s' => 0A000
PREPARE p AS SELECT n FROM t @ $1; EXECUTE p ('-1s'); EXECUTE p ('#') => 1
PREPARE p (timestamptz) AS SELECT n FROM t @ $1; EXECUTE p (now() - interval '20s') => 1
SET plan_cache_mode = force_generic_plan; PREPARE p AS SELECT n FROM t @ $1::interval; EXECUTE p ('-20s') => 1
PREPARE p (int) AS SELECT n FROM t @ $1 => 42804
PREPARE p (text[]) AS SELECT n FROM t @ $1 => 42804
PREPARE p AS SELECT n FROM t @ $1; EXECUTE p (NULL) => 22023
PREPARE p AS SELECT n FROM gone @ $1 => 42P01
PREPARE p AS SELECT n FROM wider @ $1; EXECUTE p ('#') => 1
PREPARE p AS SELECT * FROM wider @ $1; EXECUTE p ('#') => 0A000
PREPARE p AS SELECT n FROM replaced @ $1; EXECUTE p ('#') => 1
SET ROLE ann; PREPARE p AS SELECT n FROM replaced @ $1; EXECUTE p ('#') => 42501
PREPARE p AS INSERT INTO late SELECT n FROM t @ $1; EXECUTE p ('#'); EXECUTE p ('-1s'); SELECT sum(k) FROM late => 3
SELECT 10 * ago('-20s') + ago('-1s') => 12
PREPARE p (text) AS SELECT * FROM rows_at('-20s') WHERE $1 <> ''; EXECUTE p ('-1s') => 1
DO $$ DECLARE w text = '#'; r record; BEGIN FOR r IN SELECT n FROM t @ w LOOP ASSERT r.n = 1; END LOOP; END $$ => DO
BEGIN; DECLARE c CURSOR FOR SELECT n FROM t @ '-20s'; FETCH c => 1
CREATE TABLE saved AS SELECT * FROM gone @ '-20s'; TABLE saved => 1
DO $$ DECLARE w text = '#'; BEGIN CREATE TABLE kept AS SELECT * FROM t @ w; END $$; TABLE kept => 1";

#[test]
fn each_run_reads_as_of_its_own_time() {
    for shape in SHAPES {
        with_meter_of(small_plan(1, 3), shape, move |meter| async move {
            let (env, session) = (&meter.scenario.env, &mut meter.session(0, 0));
            let full = |text: &str| text.replace('@', "AS OF SYSTEM TIME");
            set_retention(&meter.scenario, 600).await;
            meter.setup(&[&full(SETUP)]).await;
            pass(env, 12).await;
            let then = show(meter.door(0, 0).env.wall_micros());
            let repeated = [full("SELECT n FROM t @ '-5s'"), "EXECUTE kept".into(), "SELECT ago('-5s')".into()];
            outcome(session, &format!("PREPARE kept AS {}", repeated[0])).await;
            assert_eq!(outcome(session, CHANGES).await, "GRANT");
            for (seconds, expected) in [(0, "1"), (10, "2")] {
                pass(env, seconds).await;
                for query in repeated.iter().cycle().take(21) {
                    assert_eq!(outcome(session, query).await, expected, "{query}");
                }
            }
            let mut failures = Vec::new();
            for (text, expected) in CASES.lines().filter_map(|line| line.split_once(" => ")) {
                let found = outcome(&mut meter.session(0, 0), &full(text).replace('#', &then)).await;
                failures.extend((found != expected).then(|| format!("{text}: {found}")));
            }
            assert!(failures.is_empty(), "{shape:?}: {failures:#?}");
            // Nine different times would be too many.
            assert_eq!(outcome(session, &[repeated[0].as_str(); 9].join(" UNION ")).await, "2");
        });
    }
}
