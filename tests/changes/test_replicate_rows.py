"""`distdb replicate` and the rows: comparing them while they change, and those that exceed a limit or break a constraint."""

import random
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from replication import Replication, assert_says
from servers import Servers, main

BUSY = """
    CREATE TABLE counter (id int PRIMARY KEY, n bigint, note text);
    INSERT INTO counter SELECT n, 0, 'x' FROM generate_series(1, 300) n;
    CREATE TABLE log (n int, note text);
    ALTER TABLE log REPLICA IDENTITY FULL;
    INSERT INTO log VALUES (-1, 'first'), (-1, 'first')"""
LONG = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 700) n)"


@contextmanager
def writers(it: Replication) -> Iterator[None]:
    """Two sessions that never stop changing the first ten counters and the log."""
    has_ended = threading.Event()

    def write(seed: int) -> None:
        generator = random.Random(seed)
        with it.source.connect(it.database) as session:
            while not has_ended.wait(0.005):
                with session.transaction():
                    session.execute("UPDATE counter SET n = n + 1 WHERE id = %s", [generator.randint(1, 10)])
                    session.execute("INSERT INTO log VALUES (%s)", [generator.randrange(100)])

    with ThreadPoolExecutor() as pool:
        sessions = [pool.submit(write, seed) for seed in range(2)]
        try:
            yield
        finally:
            has_ended.set()
        for session in sessions:
            session.result()


def compare_under_writes(it: Replication) -> None:
    assert_says(it.refusal("--compare"), "no replication")
    follower = it.follow()
    with writers(it):
        for _ in range(3):
            assert_says(it.run("--compare"), "The tables are equal")
        it.on_target("UPDATE counter SET note = 'y' WHERE id = 200")
        it.on_target("INSERT INTO counter SELECT n, 0 FROM generate_series(1000, 1020) n; DELETE FROM counter WHERE id = 30")
        it.on_target("UPDATE log SET note = NULL WHERE ctid = (SELECT ctid FROM log WHERE n = -1 LIMIT 1)")
        rows = ["the row (id)=(30) is missing in the target", "the row (id)=(200) differs in note"]
        rows += ["(id)=(1002) is only in the target", "public.log: the row (-1, first) is missing", "(-1, NULL) is only"]
        output = it.refusal("--compare")
        assert_says(output, *rows, "public.counter has 320 rows instead of 300", "public.log has other values in note")
        assert output.count(": the row ") == 7, output
        # As a killed --compare would, this takes the stream over and never hands it back. The follower then goes on.
        with it.target.connect(it.database) as blocker, blocker.transaction():
            blocker.execute("SELECT pg_advisory_xact_lock(1684632436, 1919250540)")
            follower.wait_for("a free slot", lambda: it.on_source("SELECT 1 FROM pg_replication_slots WHERE NOT active"))
        it.wait_for_changes(follower)
    assert_says(it.refusal("--finish"), *rows)
    it.on_target("UPDATE counter SET note = 'x'; DELETE FROM counter WHERE id >= 1000; INSERT INTO counter VALUES (30, 0, 'x')")
    it.on_target("UPDATE log SET note = 'first' WHERE n = -1")
    follower.kill()
    with writers(it):
        assert_says(it.run("--compare"), "The tables are equal")
    assert_says(it.run("--finish"), "Finished")
    it.assert_no_trace()


def comparing_postgresql_with_a_cluster(servers: Servers) -> None:
    compare_under_writes(Replication(servers, servers.postgres(), servers.cluster()[1], "shop").create(BUSY))


def comparing_distdb(servers: Servers) -> None:
    compare_under_writes(Replication(servers, servers.node(cores=2), servers.node(), "shop").create(BUSY))


def long_values_and_rare_types(servers: Servers) -> None:
    """The node takes messages of 8 MiB, and rows of 16 MiB."""
    node = servers.node("--memory", "128MiB", cores=2)
    it = Replication(servers, servers.postgres(), node, "shop").create("""
        CREATE TABLE keyed (id int PRIMARY KEY, b bytea, t text);
        CREATE TABLE heap (n int, b bytea, t text);
        ALTER TABLE heap REPLICA IDENTITY FULL;
        CREATE DOMAIN places AS int2vector;
        CREATE TABLE rare (
            a int2vector, b oidvector, c places, d "char", e name, f regclass, g regtype, h pg_lsn, i oid, j interval year);
        ALTER TABLE rare REPLICA IDENTITY FULL""")
    follower = it.follow()
    for table in ["keyed", "heap"]:
        it.on_source(f"""
            INSERT INTO {table} VALUES (1, repeat('ab', 7 << 20)::bytea, repeat(E'\\\\\\t\\nä', 500)), (2, 'x', 'y'), (3, NULL, NULL);
            UPDATE {table} SET b = b || 'c';
            UPDATE {table} SET t = t || 'd';
            DELETE FROM {table} WHERE t = 'yd'""")
    it.on_source("""
        INSERT INTO rare VALUES ('1 2', '3 4', '5', 'x', 'y', 'heap', 'int', '1/2', 7, '3'), ('', '', '', '', '', 0, 0, '0/0', 0, '0');
        UPDATE rare SET a = '8 9' WHERE i = 7;
        DELETE FROM rare WHERE i = 0""")
    it.wait_for_changes(follower)
    it.run("--compare")
    it.assert_same("SELECT md5(b), t FROM heap UNION ALL SELECT md5(b), t FROM keyed")
    it.assert_same("SELECT (a, b, c, d, e, f::text, g, h, i, j)::text FROM rare")
    it.on_source("DELETE FROM heap WHERE n = 1")
    assert_says(it.run("--finish"), "Finished")
    node.sql("CREATE DATABASE again LOCALE 'C'")
    it.on_source("UPDATE keyed SET b = b || b")
    command = ["replicate", it.source.url("shop"), node.url("again"), "--check"]
    assert_says(servers.distdb(*command, fails=True), "cannot copy public.keyed", "--exclude-table")


def the_check_finds_rows_beyond_limits(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create(f"""
        CREATE TABLE t (id text PRIMARY KEY, s text, u text CONSTRAINT once UNIQUE, span interval);
        CREATE INDEX hashed ON t USING hash (s);
        CREATE INDEX short ON t (md5(s));
        CREATE INDEX partial ON t (s) WHERE id = '1';
        INSERT INTO t SELECT n, n, n FROM generate_series(1, 100) n;
        INSERT INTO t VALUES ('a', {LONG}, repeat('ab', 10000)), (repeat('ab', 10000), '', ''), ('b', '', NULL);
        UPDATE t SET span = 'infinity' WHERE id = 'b'""")
    assert_says(it.refusal("--check", "--skip-unsupported"), "cannot copy public.t", "infinite interval")
    it.on_source("DELETE FROM t WHERE id = 'b'")
    assert_says(it.refusal("--check", "--skip-unsupported"), "cannot copy public.t: key of table")
    it.on_source("DELETE FROM t WHERE length(id) > 9; CREATE TYPE link AS (r regclass); CREATE TABLE links (l link)")
    assert_says(it.refusal("--check", "--skip-unsupported"), "cannot compare public.links")
    it.on_source("DROP TABLE links")
    output = it.refusal("--check")
    assert_says(output, "index public.hashed: key of table", "constraint once on public.t: key of", "--skip-unsupported")
    assert output.count("cannot be carried over: ") == 2, output
    it.follow("--skip-unsupported")
    assert_says(it.run("--finish"), "was not carried over: constraint once")
    assert it.on_target("SELECT count(*) FROM pg_indexes WHERE tablename = 't'") == [(3,)]


def old_rows_that_break_constraints(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create("""
        CREATE DOMAIN recent AS timestamptz CONSTRAINT new CHECK (VALUE >= now());
        CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE t (id int PRIMARY KEY, p int CONSTRAINT known REFERENCES parent, at recent,
            d timestamptz CONSTRAINT fresh CHECK (d >= now()), s text);
        SET session_replication_role = replica;
        INSERT INTO t VALUES (1, 7, now(), now(), 'a'), (2, NULL, NULL, NULL, 'b');
        CREATE FUNCTION fold(s text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN s; END';
        CREATE UNIQUE INDEX folded ON t (fold(s));
        COMMENT ON INDEX folded IS 'said';
        CREATE OR REPLACE FUNCTION fold(s text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN length(s); END'""")
    follower = it.follow()
    assert_says(follower.output(), "constraint known on public.t is NOT VALID", "index public.folded is left out until")
    it.on_source("INSERT INTO t VALUES (3, NULL, now(), now(), 'ccc')")
    it.wait_for_changes(follower)
    for action in ["--compare", "--finish"]:
        assert_says(it.refusal(action), "the target lacks index public.folded", "--skip-unsupported")
    it.on_source("DELETE FROM t WHERE id = 2")
    it.run("--compare")
    assert_says(it.run("--finish"), "the validation of constraint known", "Finished")
    constraints = it.on_target("SELECT conname FROM pg_constraint WHERE NOT convalidated ORDER BY 1")
    assert constraints == [("fresh",), ("known",), ("new",)]
    it.assert_same("SELECT indexdef, obj_description('folded'::regclass) FROM pg_indexes WHERE indexname = 'folded'")


def changes_that_the_target_refuses(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(cores=2), "shop").create("""
        CREATE SCHEMA "a b";
        CREATE DOMAIN "a b"."Now" AS timestamptz CONSTRAINT fresh CHECK (VALUE >= now());
        CREATE TABLE "a b"."T" (id int PRIMARY KEY, s text, u text CONSTRAINT once UNIQUE, at "a b"."Now",
            d timestamptz CONSTRAINT fresh CHECK (d >= now()));
        CREATE TABLE "T" (id int PRIMARY KEY CONSTRAINT fresh CHECK (id > 0));
        CREATE INDEX long ON "a b"."T" (s);
        CREATE INDEX short ON "a b"."T" (md5(s));
        COMMENT ON CONSTRAINT fresh ON "a b"."T" IS 'said'""")
    follower = it.follow()
    it.on_source("""INSERT INTO "a b"."T" VALUES (1, repeat('ab', 10000), repeat('ab', 10000), now(), now())""")
    it.wait_for_changes(follower)
    assert follower.output().count("is left out until --finish") == 4, follower.output()
    assert_says(it.refusal("--finish"), 'the target lacks constraint once on "a b"."T"')
    output = it.run("--finish", "--skip-unsupported")
    assert_says(output, 'not carried over: index "a b".long', "not carried over: constraint once")
    assert follower.wait() == 0, follower.output()
    checks = "SELECT convalidated, obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE conname = 'fresh' ORDER BY 1, 2"
    assert it.on_target(checks) == [(False, "said"), (False, None), (True, None)]


def checks_that_fail_in_the_target(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create("""
        CREATE FUNCTION recent(d timestamptz) RETURNS bool LANGUAGE plpgsql AS
            $$BEGIN IF d < now() THEN RAISE 'too old'; END IF; RETURN true; END$$;
        CREATE DOMAIN moment AS timestamptz CONSTRAINT raising CHECK (recent(VALUE));
        CREATE TABLE t (id int PRIMARY KEY CONSTRAINT plain CHECK (id > 0), at moment,
            tenant int CONSTRAINT own CHECK (tenant = current_setting('app.tenant')::int));
        CREATE DOMAIN future AS timestamptz CONSTRAINT ahead CHECK (VALUE >= now());
        CREATE TABLE plans (id int PRIMARY KEY, days future[]);
        INSERT INTO plans SELECT n, CASE n WHEN 100 THEN ARRAY[now()] END FROM generate_series(1, 100) n""")
    follower = it.follow()
    it.on_source("SET app.tenant = 7; INSERT INTO t VALUES (1, now(), 7)")
    it.wait_for_changes(follower)
    assert follower.output().count("is left out until --finish") == 3, follower.output()
    assert_says(it.run("--finish"), "the validation of constraint own", "Finished")
    checks = it.on_target("SELECT conname, convalidated FROM pg_constraint WHERE conname ~ '^(ahead|own|plain|raising)$' ORDER BY 1")
    assert checks == [("ahead", False), ("own", False), ("plain", True), ("raising", False)]


def only_the_table_of_a_bad_row_is_copied_again(servers: Servers) -> None:
    """No question of the check finds an infinite interval within a composite value."""
    it = Replication(servers, servers.postgres(), servers.node(cores=2), "shop").create(f"""{BUSY};
        CREATE TYPE span AS (length interval);
        CREATE TABLE a (id int PRIMARY KEY, span span, note text DEFAULT repeat('x', 500));
        INSERT INTO a SELECT n, ROW(CASE n WHEN 2000 THEN interval 'infinity' END)::span FROM generate_series(1, 9000) n;
        CREATE TABLE b (id int PRIMARY KEY CONSTRAINT known REFERENCES a);
        ALTER TABLE a ADD later int, ALTER later SET DEFAULT 0, ADD CONSTRAINT filled NOT NULL later NOT VALID;
        INSERT INTO b VALUES (1)""")
    for _ in range(2):
        assert_says(it.refusal(), "cannot copy public.a: an infinite interval", "only this table again")
    assert it.on_target("SELECT count(*) FROM b") == [(1,)]
    with writers(it):
        it.on_source("UPDATE a SET span = NULL, later = 0 WHERE id = 2000")
        follower = it.follow()
        it.on_source("INSERT INTO a VALUES (0, ROW('infinity')); INSERT INTO b VALUES (0)")
        assert follower.wait() != 0
        assert_says(follower.output(), "cannot apply a change to public.a", "only this table again")
        it.on_source("UPDATE a SET span = NULL, later = 0 WHERE id < 9")
        assert_says(it.run("--compare"), "Copying public.a again", "The tables are equal")
    assert "carried over" not in it.run("--finish")
    assert it.on_target("SELECT convalidated FROM pg_constraint WHERE conname = 'known'") == [(True,)]
    assert it.on_target("SELECT convalidated FROM pg_constraint WHERE conname = 'filled'") == [(False,)]


def sequences_after_giving_up(servers: Servers) -> None:
    postgres, node = servers.postgres(), servers.node()
    schema = """
        CREATE SEQUENCE down INCREMENT -1;
        CREATE TABLE t (id serial PRIMARY KEY, i int GENERATED ALWAYS AS IDENTITY, d int DEFAULT nextval('down'));
        INSERT INTO t SELECT FROM generate_series(1, 3);
        SELECT nextval('t_id_seq')"""
    insert = "INSERT INTO t DEFAULT VALUES RETURNING *"
    kept, lost = (Replication(servers, postgres, node, name).create(schema) for name in ["kept", "lost"])
    for it in [kept, lost]:
        it.follow().kill()
    kept.on_target("SELECT setval('t_i_seq', 50)")
    kept.run("--abandon")
    assert kept.on_target(insert) == [(5, 51, -4)]
    postgres.kill()
    assert_says(lost.refusal("--abandon"), "from their rows", "cannot drop the slot")
    assert lost.on_target(insert) == [(4, 4, -4)]


TESTS = [
    comparing_postgresql_with_a_cluster,
    comparing_distdb,
    long_values_and_rare_types,
    the_check_finds_rows_beyond_limits,
    old_rows_that_break_constraints,
    changes_that_the_target_refuses,
    checks_that_fail_in_the_target,
    only_the_table_of_a_bad_row_is_copied_again,
    sequences_after_giving_up,
]

if __name__ == "__main__":
    sys.exit(main(TESTS, workers=3))
