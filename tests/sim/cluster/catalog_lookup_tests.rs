//! Lookups in system relations: their rows are those of the whole relations, and their cost does not follow the number of tables.

use super::{
    cost::{Shape, with_meter},
    statement_tests::ask,
};
use distdb::base::steps;

const SHAPES: [Shape; 2] = [Shape::Single { cores: 1 }, Shape::Cluster { nodes: 3, cores: 1 }];

/// Objects of every kind. Their names have `zz`.
const OBJECTS: &str = "CREATE SCHEMA zz; CREATE TYPE zz_mood AS ENUM ('a', 'b'); CREATE TYPE zz_pair AS (a int, b zz_mood);
    CREATE DOMAIN zz_size AS int CONSTRAINT zz_check CHECK (VALUE > 0);
    CREATE EXTENSION citext;
    CREATE TABLE zz_a (id serial PRIMARY KEY, name text UNIQUE, m zz_mood, s zz_size, gone int, tags text[]);
    CREATE TABLE zz_b (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, a int REFERENCES zz_a, CONSTRAINT old CHECK (a > 0));
    CREATE TABLE zz.zz_a (name text REFERENCES public.zz_a (name), p zz_pair); CREATE INDEX ON zz_a (lower(name));
    ALTER TABLE zz_a DROP gone; ALTER TABLE zz_b RENAME CONSTRAINT old TO zz_check;
    CREATE VIEW zz_view AS SELECT id, name FROM zz_a GROUP BY id; CREATE MATERIALIZED VIEW zz_stored AS SELECT id FROM zz_view;
    CREATE FUNCTION zz_f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE FUNCTION zz_g(zz_a) RETURNS int LANGUAGE sql RETURN (SELECT max(id) FROM zz_b);
    CREATE CONSTRAINT TRIGGER zz_trigger AFTER INSERT ON zz_b FOR EACH ROW EXECUTE FUNCTION zz_f();
    CREATE POLICY zz_policy ON zz_b USING (a IN (SELECT id FROM zz_a)); CREATE STATISTICS zz_statistics ON id, a FROM zz_b;
    COMMENT ON TABLE zz_a IS 't'; COMMENT ON COLUMN zz_a.name IS 'c'; COMMENT ON CONSTRAINT zz_a_pkey ON zz_a IS 'k';
    COMMENT ON CONSTRAINT zz_check ON DOMAIN zz_size IS 'd'; COMMENT ON SCHEMA zz IS 's'; COMMENT ON INDEX zz_b_pkey IS 'i';
    INSERT INTO zz_a (name) VALUES ('x'); ANALYZE zz_a";

/// Each relation with its keys.
const KEYS: &str = "pg_namespace oid nspname, pg_class oid relname reltype, pg_attribute attrelid, pg_attrdef adrelid,
    pg_index indrelid indexrelid, pg_constraint oid conrelid contypid confrelid conindid conname, pg_enum enumtypid,
    pg_type oid typname typrelid typelem typarray, pg_description objoid, pg_depend objid refobjid, pg_sequence seqrelid,
    pg_trigger oid tgrelid tgname, pg_policy oid polrelid polname, pg_rewrite oid ev_class, pg_statistic starelid,
    pg_statistic_ext oid stxrelid, pg_tables tablename, pg_stats tablename, pg_policies tablename, pg_views viewname,
    pg_indexes tablename indexname, pg_matviews matviewname, pg_sequences sequencename, pg_statio_user_tables relid relname,
    tables table_name, columns table_name, views table_name, column_udt_usage table_name, column_domain_usage table_name,
    table_privileges table_name, column_privileges table_name, table_constraints table_name constraint_name,
    key_column_usage table_name constraint_name, check_constraints constraint_name, referential_constraints constraint_name,
    constraint_column_usage table_name constraint_name, constraint_table_usage table_name constraint_name,
    view_table_usage view_name, view_column_usage view_name, element_types object_name, sequences sequence_name,
    triggers event_object_table trigger_name";

/// Queries that name their objects.
const NAMED: &[&str] = &[
    "SELECT attname FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid WHERE relname = 'zz_a' AND attnum > 0",
    "SELECT relname, nspname FROM pg_class c LEFT JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relname OPERATOR(pg_catalog.~) '^(zz_a)$' COLLATE pg_catalog.default AND pg_table_is_visible(c.oid)",
    "SELECT attname, (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = attrelid AND adnum = attnum),
        (SELECT typname FROM pg_type t WHERE t.oid = atttypid) FROM pg_attribute WHERE attrelid = 'zz_a'::regclass",
    "SELECT x.relname, conname FROM pg_class c, pg_class x, pg_index LEFT JOIN pg_constraint ON conrelid = indrelid
        AND conindid = indexrelid WHERE c.oid = to_regclass('zz_a') AND c.oid = indrelid AND indexrelid = x.oid",
    "SELECT conname FROM pg_constraint WHERE confrelid IN (SELECT pg_partition_ancestors('zz_a') UNION ALL VALUES ('zz_a'::regclass))",
    "SELECT count(*) FROM pg_class c, pg_inherits WHERE c.oid = inhparent AND inhrelid = 'zz_a'::regclass",
    "SELECT attname, typname, description FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
        LEFT JOIN pg_description ON objoid = c.oid AND objsubid = attnum WHERE relname IN ('zz_a', 'zz_b', NULL)",
    "SELECT column_name FROM information_schema.columns
        WHERE table_schema = 'zz' AND table_name = 'zz_a' OR table_schema = current_schema() AND table_name = 'zz_b'",
    "SELECT k.column_name, u.table_name FROM information_schema.table_constraints c
        JOIN information_schema.key_column_usage k USING (constraint_name)
        JOIN information_schema.constraint_column_usage u USING (constraint_name) WHERE c.table_name = 'zz_b'",
    "SELECT relname FROM pg_class s JOIN pg_depend ON objid = s.oid WHERE refobjid = 'zz_a'::regclass AND relkind = 'S'",
    "SELECT n, relkind FROM unnest(ARRAY['zz_b', 'none']) n LEFT JOIN pg_class ON relname = n",
    "SELECT relname, n FROM pg_class c LEFT JOIN (SELECT indrelid, count(*) n FROM pg_index GROUP BY 1) i ON indrelid = c.oid
        WHERE relname = ANY ('{zz_a,zz_view}') AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid)",
    "SELECT attname FROM pg_attribute WHERE attrelid = (SELECT oid FROM pg_class WHERE relname LIKE 'zz\\_b')",
    "SELECT increment_by FROM pg_sequences WHERE sequencename = 'zz_a_id_seq'",
];

/// Queries that need more rows than their names suggest.
const OTHERS: &[&str] = &[
    "SELECT count(*), count(indrelid) FROM pg_class c LEFT JOIN pg_index ON indrelid = c.oid AND relname = 'zz_a'",
    "SELECT count(*) FROM pg_class c FULL JOIN (SELECT * FROM pg_index WHERE indrelid = 'zz_a'::regclass) i ON indrelid = c.oid",
    "SELECT count(*) FROM pg_class c WHERE NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND conname = 'zz_check')",
    "SELECT count(*) FROM pg_class WHERE oid NOT IN (SELECT conrelid FROM pg_constraint WHERE conname = 'zz_check')",
    "SELECT n FROM (SELECT relname, row_number() OVER (ORDER BY oid) n FROM pg_class) c WHERE relname = 'zz_b'",
    "SELECT count(*) FROM (SELECT relname FROM pg_class ORDER BY oid LIMIT 3) c WHERE relname = 'zz_b'",
    "SELECT relname, count(*) FROM pg_class GROUP BY ROLLUP (relname) HAVING relname = 'zz_b' OR relname IS NULL",
    "SELECT relname FROM pg_class WHERE relname = 'zz_b' OR relkind = 'm'",
    "SELECT relname FROM pg_class WHERE relname::varchar(4) = 'zz_b'",
    "SELECT relname FROM pg_class WHERE relname::text::citext = 'ZZ_B'",
    "SELECT relname FROM pg_class WHERE relname::text::citext IN ('ZZ_B', 'ZZ_A')",
    "SELECT relname FROM pg_class WHERE relname::text::citext = ANY ('{ZZ_B}')",
    "SELECT relname FROM pg_class JOIN (VALUES ('ZZ_B'), ('x')) v (n) ON relname::text::citext = n::citext",
    "SELECT relname FROM pg_class WHERE relname ~ '^(zz_a|zz_b)$' AND relname LIKE 'z__b'",
    "SELECT relname FROM pg_class WHERE oid::regclass::text = 'zz_b'",
];

fn as_text(query: &str) -> String {
    format!("SELECT q::text FROM ({query}) q ORDER BY 1")
}

#[test]
fn every_key_finds_the_rows_of_the_whole_relation() {
    with_meter(SHAPES[0], |meter| async move {
        let session = &mut meter.session(0, 0);
        for script in [
            OBJECTS,
            "CREATE TEMP TABLE zz_own (id serial PRIMARY KEY CHECK (id > 0))",
            "BEGIN; ALTER TABLE zz_b RENAME TO zz_c",
        ] {
            ask(session, script).await.expect(script);
        }
        for (name, keys) in KEYS.split(',').filter_map(|line| line.trim().split_once(' ')) {
            let schema = if name.starts_with("pg_") { "pg_catalog" } else { "information_schema" };
            for key in keys.split(' ') {
                // It tries all values of users' objects, and some of the built-in ones.
                let script = format!(
                    "DO $$ DECLARE w record; got text; BEGIN
                    FOR w IN SELECT {key} AS key, string_agg(r::text, ' ') AS whole, row_number() OVER (ORDER BY {key}) AS n
                        FROM {schema}.{name} r GROUP BY 1
                    LOOP
                        CONTINUE WHEN w.n % 8 <> 1 AND w.whole NOT LIKE '%zz%' AND w.key::text !~ '^(16[3-9]..|1[7-9]...|[2-9][0-9]{{4}}|[0-9]{{6,}})$';
                        SELECT string_agg(r::text, ' ') INTO got FROM {schema}.{name} r WHERE {key} = w.key;
                        IF got IS DISTINCT FROM w.whole THEN RAISE '%: % instead of %', w.key, got, w.whole; END IF;
                    END LOOP;
                    IF got IS NULL THEN RAISE 'no rows'; END IF; END $$"
                );
                ask(session, &script).await.unwrap_or_else(|error| panic!("{name}.{key}: {error:?}"));
            }
        }
    });
}

#[test]
fn lookups_change_no_answer() {
    with_meter(SHAPES[0], |meter| async move {
        let (session, plain) = (&mut meter.session(0, 0), &mut meter.session(0, 0));
        ask(session, OBJECTS).await.unwrap();
        ask(plain, "SET distdb.shortcuts = off").await.unwrap();
        for query in NAMED.iter().chain(OTHERS).map(|query| as_text(query)) {
            let expected = ask(plain, &query).await.expect(&query);
            assert!(expected.lines().count() > 1, "{query}");
            assert_eq!(ask(session, &query).await.expect(&query), expected, "{query}");
        }
    });
}

#[test]
fn a_lookup_makes_as_many_rows_beside_any_number_of_tables() {
    for shape in SHAPES {
        with_meter(shape, |meter| async move {
            let session = &mut meter.session(0, 0);
            ask(session, OBJECTS).await.unwrap();
            let prepare = "PREPARE p (text) AS SELECT attname FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relname = $1";
            ask(session, prepare).await.unwrap();
            let control = "SET distdb.shortcuts = off; EXECUTE p ('zz_a')";
            let queries = [NAMED, &["EXECUTE p ('zz_a')", control]].concat();
            let mut made = [Vec::new(), Vec::new()];
            for (round, counts) in made.iter_mut().enumerate() {
                for table in 0..10 {
                    let name = format!("t{round}{table}");
                    let create = format!(
                        "CREATE TABLE {name} (id serial PRIMARY KEY, b text UNIQUE); COMMENT ON TABLE {name} IS 't'"
                    );
                    ask(session, &create).await.unwrap();
                }
                meter.settle().await;
                for (number, query) in queries.iter().enumerate() {
                    ask(session, &format!("RESET distdb.shortcuts; SET application_name = 'a{number}'")).await.unwrap();
                    let before = steps::taken();
                    ask(session, query).await.expect(query);
                    counts.push(steps::taken() - before);
                }
            }
            println!("{made:?}");
            for (query, (few, many)) in queries.iter().zip(made[0].iter().zip(&made[1])) {
                // A whole relation has ten more rows or over. Background tasks may add a few steps.
                assert_eq!(*many < few + 8, *query != control, "{few} and {many} rows: {query}");
            }
        });
    }
}
