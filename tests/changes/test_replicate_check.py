"""`distdb replicate --check`: what would change the application's answers is carried over or stops it, and parts can be left out."""

import sys
from pathlib import Path

import psycopg
from replication import Replication, assert_says
from servers import Servers, main

SMALL = "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (1), (2)"
ACCEPT = "--accept-differences"


def state_of(it: Replication, statement: str) -> str | None:
    """The SQLSTATE with which the target refuses a statement."""
    try:
        it.on_target(statement)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def move(it: Replication, *flags: str) -> str:
    follower = it.follow(*flags)
    output = it.run("--finish")
    assert follower.wait() == 0, follower.output()
    return output


def locales(servers: Servers) -> None:
    postgres, node = servers.postgres(), servers.node()
    people = """
        CREATE TABLE people (mail text PRIMARY KEY);
        CREATE UNIQUE INDEX ON people (lower(mail));
        INSERT INTO people VALUES ('Émile@x'), ('ann@x'), ('Bob@x')"""
    sources = ["LOCALE_PROVIDER icu ICU_LOCALE 'en-US'", "LOCALE 'C'"]
    sources += ["LOCALE_PROVIDER icu ICU_LOCALE 'sv'", "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'PG_UNICODE_FAST'"]
    for number, locale in enumerate(sources):
        it = Replication(servers, postgres, node, f"d{number}").create(people, f"TEMPLATE template0 {locale}", "")
        statement = f'CREATE DATABASE "d{number}" {locale}'
        assert_says(it.refusal("--check"), statement, ACCEPT)
        assert_says(it.refusal("--skip-unsupported"), ACCEPT)
        assert_says(it.run("--check", ACCEPT), "changes answers: the locale")
        node.sql(f"DROP DATABASE d{number} WITH (FORCE)")
        node.sql(statement)
        assert "changes answers" not in it.run("--check")
    it = Replication(servers, postgres, node, "d0")
    move(it)
    it.assert_same("SELECT mail FROM people WHERE lower(mail) = 'émile@x' OR mail BETWEEN 'a' AND 'c'")
    assert state_of(it, "INSERT INTO people VALUES ('émile@x')") == "23505"
    # Another name for the same answers.
    same = "TEMPLATE template0 LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'"
    Replication(servers, postgres, node, "same").create(people, same, "").run("--check")


def settings(servers: Servers) -> None:
    server = ["timezone=Europe/Paris", "datestyle=ISO, DMY", "default_text_search_config=german", "app.plan=gold"]
    postgres, node = servers.postgres(*server, 'search_path="My, app", public'), servers.node()
    postgres.sql("ALTER ROLE ALL SET intervalstyle = iso_8601")
    postgres.sql("CREATE ROLE web LOGIN; ALTER ROLE web SET bytea_output = escape; ALTER ROLE web SET app.tenant = 7")
    node.sql("ALTER SYSTEM SET extra_float_digits = 0")
    schema = f"{SMALL}; CREATE VIEW plan AS SELECT current_setting('app.plan')"
    it = Replication(servers, postgres, node, "shop").create(schema, "", "DEFAULTS distdb")
    assert_says(it.refusal("--check", "--no-owner"), "the setting bytea_output of role web: --no-owner", ACCEPT)
    postgres.sql("ALTER ROLE ALL SET transform_null_equals = on; ALTER ROLE web SET plpgsql.variable_conflict = use_column")
    assert_says(it.refusal("--check"), "the setting transform_null_equals", "plpgsql.variable_conflict", ACCEPT)
    postgres.sql("ALTER ROLE ALL RESET transform_null_equals; ALTER ROLE web RESET plpgsql.variable_conflict")
    # The role that replicates has a value of its own, which hides the server's.
    postgres.sql("CREATE ROLE mover LOGIN REPLICATION IN ROLE postgres; ALTER ROLE mover SET timezone = 'Asia/Tokyo'")
    assert_says(Replication(servers, postgres, node, "shop", "mover").refusal("--check"), "role mover or the URL hides")
    move(it)
    names = "timezone datestyle default_text_search_config search_path intervalstyle bytea_output extra_float_digits"
    query = "SELECT " + ", ".join(f"current_setting('{name}')" for name in [*names.split(), "transaction_isolation"])
    it.assert_same(f"{query.replace('default_text_search_config', 'app.plan')}, to_tsvector('Häuser')::text")
    node.sql("ALTER ROLE web LOGIN")
    with node.connect("shop", "web") as session:
        row = session.execute("SELECT current_setting('bytea_output'), current_setting('app.tenant')").fetchone()
        assert row == ("escape", "7")
    assert node.value("SHOW timezone") == "UTC"


def a_setting_that_changes_later(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create(SMALL)
    it.follow()
    it.on_source("ALTER DATABASE shop SET work_mem = '8MB'")
    it.run("--compare")
    it.on_source("ALTER DATABASE shop SET timezone = 'Asia/Tokyo'")
    for action in ["--compare", "--finish"]:
        assert_says(it.refusal(action), "since the copy: timezone of all roles in the database\n", ACCEPT)
    assert_says(it.run("--finish", ACCEPT), "warning: settings of the source have changed", "Finished")


def a_schema_with_the_name_of_the_role(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop", "app").create("""
        CREATE ROLE app LOGIN REPLICATION;
        GRANT CREATE ON DATABASE shop TO app;
        SET ROLE app;
        CREATE SCHEMA app;
        CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql RETURN 2 * n;
        CREATE FUNCTION more(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN twice(n); END';
        CREATE TABLE t (id int PRIMARY KEY, r regclass, n int GENERATED ALWAYS AS (more(id)) STORED);
        INSERT INTO t VALUES (1, 't')""")
    it.follow()
    it.on_source("SET ROLE app; INSERT INTO t VALUES (2, 't')")
    assert_says(it.run("--finish"), "Finished")


def settings_of_distdb(servers: Servers) -> None:
    source, target = servers.node(), servers.node()
    source.sql("ALTER SYSTEM SET timezone = 'Europe/Paris'")
    it = Replication(servers, source, target, "shop").create(SMALL, "DEFAULTS distdb", "")
    assert_says(it.refusal("--check"), "CREATE DATABASE \"shop\" LOCALE 'C'")
    assert_says(move(it, ACCEPT), "changes answers: the locale")
    it.assert_same("SELECT current_setting('timezone'), current_setting('transaction_isolation')")


def stems_and_generated_columns(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create("""
        CREATE FUNCTION tax(n int) RETURNS int IMMUTABLE LANGUAGE sql RETURN n + 1;
        CREATE TABLE exact (
            id int PRIMARY KEY, s text, a float8 GENERATED ALWAYS AS (sqrt(id) / 7) STORED,
            b int GENERATED ALWAYS AS (tax(id)) STORED, c tsvector GENERATED ALWAYS AS (to_tsvector('simple', s)) STORED);
        INSERT INTO exact SELECT n, 'Ihr Paket ' || n FROM generate_series(1, 2000) n""")
    assert "changes answers" not in it.run("--check")
    it.on_source("""
        CREATE FUNCTION root(x float8) RETURNS float8 IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN cbrt(x); END';
        CREATE FUNCTION release() RETURNS int IMMUTABLE LANGUAGE sql RETURN length(version());
        CREATE DOMAIN words AS tsvector;
        CREATE TABLE g (
            id int PRIMARY KEY, body text, filled words, direct float8 GENERATED ALWAYS AS (cbrt(id / 7.0)) STORED,
            hidden float8 GENERATED ALWAYS AS (root(id / 7.0)) STORED,
            found tsvector GENERATED ALWAYS AS (to_tsvector('german', body)) STORED,
            local int GENERATED ALWAYS AS (release()) STORED);
        CREATE INDEX searched ON g USING gin (to_tsvector('german', body));
        INSERT INTO g SELECT n, 'Ihr Paket ist da' FROM generate_series(1, 50) n;
        CREATE OR REPLACE FUNCTION tax(n int) RETURNS int IMMUTABLE LANGUAGE sql RETURN n + 1 + n / 2000""")
    causes = ["g.direct: the last digit of cbrt", "g.hidden: the last digit of cbrt", "g.found: a few words"]
    causes += ["g.local: distdb computes other values", "exact.b: the source has stored values", "column public.g.filled"]
    output = it.refusal("--check")
    assert_says(output, *causes, "index public.searched", ACCEPT)
    assert output.count("changes answers") == len(causes) + 1, output
    assert_says(move(it, ACCEPT), *causes, "Finished")


def a_generated_column_that_differs_later(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create("""
        CREATE FUNCTION release() RETURNS int IMMUTABLE LANGUAGE sql RETURN length(version());
        CREATE TABLE g (id int PRIMARY KEY, n int, local int GENERATED ALWAYS AS (release()) STORED)""")
    follower = it.follow()
    it.on_source("INSERT INTO g VALUES (1, 1), (2, 2)")
    assert_says(it.refusal("--compare"), "the row (id)=(1) differs in local", ACCEPT)
    # The sum of the column stays the same.
    it.on_target("UPDATE g SET n = 3 - n")
    assert_says(it.refusal("--finish", ACCEPT), "differs in n, local")
    it.on_target("UPDATE g SET n = 3 - n")
    assert_says(it.run("--finish", ACCEPT), "keeps its own values", "Finished")
    assert follower.wait() == 0, follower.output()


def constraints_of_partitions(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create("""
        CREATE TABLE p (k int, id int, s text, PRIMARY KEY (k, id)) PARTITION BY LIST (k);
        CREATE TABLE p1 PARTITION OF p (s NOT NULL) FOR VALUES IN (1);
        CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2, 3);
        CREATE TABLE log (at int) PARTITION BY RANGE (at);
        CREATE TABLE log1 PARTITION OF log FOR VALUES FROM (0) TO (10);
        ALTER TABLE log1 REPLICA IDENTITY FULL""")
    assert_says(it.refusal("--check"), "carried over: the NOT NULL of column public.p1.s", "--skip-unsupported")
    it.on_source("ALTER TABLE p1 ALTER s DROP NOT NULL")
    move(it)
    assert [state_of(it, f"INSERT INTO p VALUES ({k}, 1)") for k in (1, 3, 4)] == [None, None, "23514"]
    it.on_target("CREATE PUBLICATION back FOR ALL TABLES; INSERT INTO log VALUES (11); DELETE FROM log")


def a_trigger_of_one_partition(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create("""
        CREATE TABLE p (k int PRIMARY KEY) PARTITION BY RANGE (k);
        CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10);
        CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER skipping BEFORE INSERT ON p FOR EACH ROW EXECUTE FUNCTION skip()""")
    it.run("--check")
    it.on_source("ALTER TABLE p1 DISABLE TRIGGER skipping")
    assert_says(it.refusal("--check"), "changes answers: trigger skipping on public.p1", ACCEPT)


def a_lost_restrictive_policy_hides_all_rows(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create(f"""{SMALL};
        CREATE ROLE clerk; GRANT SELECT ON t TO clerk; CREATE TABLE banned (id int); ALTER TABLE t ENABLE ROW LEVEL SECURITY;
        CREATE POLICY anyone ON t USING (true);
        CREATE POLICY "not AS RESTRICTIVE" ON t AS RESTRICTIVE USING (id NOT IN (TABLE banned))""")
    assert_says(move(it, "--exclude-table", "banned", "--skip-unsupported"), "refuses all rows")
    assert it.on_target("SELECT count(*) FROM t") == [(2,)]
    assert it.on_target("SET ROLE clerk; SELECT count(*) FROM t") == [(0,)]


def a_hosted_source(servers: Servers) -> None:
    postgres, node = servers.postgres(), servers.node()
    postgres.sql("""
        CREATE ROLE provider LOGIN SUPERUSER; ALTER ROLE provider SET timezone = 'utc';
        CREATE ROLE admins; GRANT pg_monitor, pg_signal_backend TO admins;
        CREATE ROLE app LOGIN REPLICATION CREATEDB CREATEROLE IN ROLE admins""")
    it = Replication(servers, postgres, node, "shop", "app").create(
        f"""SET ROLE provider;
        CREATE SCHEMA vendor;
        CREATE TABLE vendor.heartbeat (id serial, at timestamptz);
        CREATE VIEW vendor.beats AS TABLE vendor.heartbeat;
        CREATE AGGREGATE vendor.total (int) (sfunc = int4pl, stype = int);
        CREATE SEQUENCE vendor.tick;
        CREATE TABLE "Probe" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY);
        GRANT SELECT ON "Probe" TO PUBLIC;
        SET ROLE app; {SMALL};
        CREATE TABLE old (id int) PARTITION BY RANGE (id);
        CREATE TABLE old1 PARTITION OF old DEFAULT""",
        "OWNER app",
    )
    listed = ["table vendor.heartbeat: the role lacks USAGE", "sequence vendor.tick", 'table public."Probe": the role does not']
    assert_says(it.refusal("--check", "--exclude-table", "old"), *listed, "--skip-unsupported")
    assert_says(it.run("--check", "--exclude-table", "old", "--skip-unsupported"), *listed, "view vendor.beats")
    for name in ["Probe", "t; DROP TABLE t", "a.b.c.d", ""]:
        assert "error" in it.refusal("--check", "--exclude-table", name)
    assert_says(it.refusal("--check", "--exclude-schema", "t"), "the source has no schema t")
    follower = it.follow("--exclude-schema", "vendor", "--exclude-table", '"Probe"', "--exclude-table", "public.old")
    assert "carried over" not in follower.output()
    # The schema of what is left out may change, and later commands need no flags.
    it.on_source('CREATE TABLE vendor.more (n int); ALTER TABLE "Probe" ADD n int; UPDATE t SET n = 3')
    it.run("--compare")
    it.on_source("CREATE TABLE monitor (n int)")
    assert follower.wait() != 0
    assert_says(follower.output(), "table public.monitor is new", "--exclude-table")
    assert_says(it.refusal("--exclude-table", "monitor", "--exclude-table", "t"), "schema has changed")
    follower = it.follow("--skip-unsupported")
    assert_says(it.run("--finish"), "was not carried over: table public.monitor")
    assert follower.wait() == 0, follower.output()
    it.assert_no_trace()
    it.assert_same("SELECT *, nextval('t_id_seq') FROM t ORDER BY id")
    assert it.on_target("SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace") == [(3,)]
    assert not it.on_target("SELECT 1 FROM pg_namespace WHERE nspname = 'vendor'")


def leaving_out_parts_of_distdb(servers: Servers) -> None:
    shop = Path(__file__).with_name("shop.sql").read_text(encoding="utf-8")
    it = Replication(servers, servers.node(), servers.node(), "shop").create(shop, "DEFAULTS postgres")
    flags = ["--exclude-schema", '"odd ""schema"', "--exclude-table", "heap", "--exclude-table", "ranks"]
    assert_says(it.refusal("--check", *flags, "--exclude-table", "customers"), "carried over: `ALTER TABLE public.orders")
    assert "carried over" not in move(it, *flags)
    it.assert_same("TABLE orders")
    assert not it.on_target("SELECT 1 FROM pg_class WHERE relname ~ 'heap|ranks|täble'")


TESTS = [
    locales,
    settings,
    a_setting_that_changes_later,
    a_schema_with_the_name_of_the_role,
    settings_of_distdb,
    stems_and_generated_columns,
    a_generated_column_that_differs_later,
    constraints_of_partitions,
    a_trigger_of_one_partition,
    a_lost_restrictive_policy_hides_all_rows,
    a_hosted_source,
    leaving_out_parts_of_distdb,
]

if __name__ == "__main__":
    sys.exit(main(TESTS, workers=3))
