"""Publications and row expiry as other programs see them: PostgreSQL's tools, dumps, restores and Prometheus."""

import os
import re
import sys
from contextlib import closing
from http.client import HTTPConnection

from reader import Reader, refused
from servers import HOST, PATIENCE_SECONDS, Node, Postgres, Row, Server, Servers, main, postgres_program, wait_for

TABLES = """CREATE SCHEMA s; CREATE TABLE s.log (line text);
    CREATE TABLE t (id int NOT NULL CONSTRAINT t_id UNIQUE, shown text, secret text)"""
PUBLICATIONS = """ALTER TABLE t REPLICA IDENTITY USING INDEX t_id; ALTER TABLE s.log REPLICA IDENTITY FULL;
    CREATE PUBLICATION "Some" FOR TABLE t (id, shown) WHERE (id > 1); COMMENT ON PUBLICATION "Some" IS 'a note';
    CREATE PUBLICATION logs FOR TABLES IN SCHEMA s WITH (publish = 'insert, delete')"""
FACTS = """SELECT pubname, pubupdate, obj_description(p.oid, 'pg_publication'), tablename, attnames, rowfilter, relreplident
    FROM pg_publication p JOIN pg_publication_tables USING (pubname) JOIN pg_class ON relname = tablename ORDER BY tablename"""
SUBSCRIBED = (
    "".join(
        f"CREATE TABLE {table} (id int PRIMARY KEY, n int);"
        for table in ("outbox", "events", "price", "doc", "moved", "done")
    )
    + """CREATE TABLE member (id int PRIMARY KEY, name text, email text UNIQUE);
    CREATE TABLE users (id int PRIMARY KEY, mail text UNIQUE); CREATE TABLE seat (id int PRIMARY KEY, place int UNIQUE DEFERRABLE)"""
)
CHOICES = """CREATE PUBLICATION inserts FOR TABLE outbox WITH (publish = 'insert');
    CREATE PUBLICATION no_updates FOR TABLE price WITH (publish = 'insert, delete');
    CREATE PUBLICATION no_deletes FOR TABLE doc WITH (publish = 'insert, update');
    CREATE PUBLICATION updates FOR TABLE moved WITH (publish = 'update');
    CREATE PUBLICATION whole FOR TABLE events, member (id, name), users, seat, done"""


def psql(servers: Servers, server: Server, *arguments: str, database: str | None = None) -> str:
    return servers.run([postgres_program("psql"), "-X", "-v", "ON_ERROR_STOP=1", server.url(database), *arguments])


def copy_by_dump(servers: Servers, node: Node, database: str) -> None:
    servers.distdb("dump", "--pg-port", node.pg_port, "--output", "dump.sql")
    node.sql(f"CREATE DATABASE {database}")
    psql(servers, node, "-f", "dump.sql", database=database)


def metric(node: Node, name: str) -> float | None:
    text = call(node, "GET", "/metrics")
    found = re.search(rf'^distdb_row_expiry_{name}{{.*table="distdb.public.t".*}} (.*)$', text, re.MULTILINE)
    return float(found[1]) if found else None


def call(node: Node, method: str, path: str, body: str | None = None) -> str:
    with closing(HTTPConnection(HOST, node.http_port, timeout=PATIENCE_SECONDS)) as http:
        http.request(method, path, body, {"Content-Type": "application/json"})
        return http.getresponse().read().decode()


def check_calls(node: Node) -> None:
    """Calls on rows need a replica identity as statements do, and a namespace cannot lose its own."""
    node.sql("CREATE TABLE keyed (id int PRIMARY KEY, v int)")
    path = "/data/records/1?table=keyed"
    call(node, "PUT", path, '{"value": {"v": 1}}')
    node.sql("ALTER TABLE keyed REPLICA IDENTITY NOTHING")
    assert "55000" in call(node, "PUT", path, '{"value": {"v": 2}}') and "55000" in call(node, "DELETE", path)
    assert node.sql("TABLE keyed") == [(1, 1)]
    call(node, "POST", "/namespaces", '{"name": "cars"}')
    with refused("55000"):
        Reader(node.url()).run("ALTER TABLE kv.cars REPLICA IDENTITY NOTHING")


def check_generated_columns(node: Node, postgres: Server) -> None:
    """The first copy has those that the subscription's publications send, and no others."""
    columns = "id int PRIMARY KEY, a int GENERATED ALWAYS AS (id * 2) STORED, b int GENERATED ALWAYS AS (id * 3) STORED"
    for table in "listed", "s.stored":
        postgres.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, a int, b int)")
        node.sql(f"CREATE TABLE {table} ({columns}); INSERT INTO {table} VALUES (1)")
    node.sql("""ALTER PUBLICATION "Some" ADD TABLE listed (id, a); CREATE PUBLICATION unread FOR TABLE listed (id, b);
        ALTER PUBLICATION logs SET (publish_generated_columns = stored)""")
    postgres.sql("ALTER SUBSCRIPTION copy REFRESH PUBLICATION")
    copied = wait_for("the copies", lambda: postgres.sql("SELECT * FROM listed, s.stored"))
    assert copied == [(1, 2, None, 1, 2, 3)], copied
    for replication, copy in ("false", "TO STDOUT"), ("database", "FROM STDIN"):
        with refused("42P10"):
            Reader(node.url(), replication).run(f"COPY listed (id, a) {copy}")


def tools(servers: Servers) -> None:
    node, postgres = servers.node(), servers.postgres("wal_retrieve_retry_interval=100ms")
    node.sql(f"{TABLES}; {PUBLICATIONS}")
    assert '"public.t" (id, shown) WHERE (id > 1)' in psql(servers, node, "-c", r"\dRp+")
    assert '"Some" (id, shown) WHERE (id > 1)' in psql(servers, node, "-c", r"\d t")
    copy_by_dump(servers, node, "copied")
    servers.run([postgres_program("pg_dump"), node.url(), "--no-owner", "-f", "plain.sql"])
    psql(servers, postgres, "-f", "plain.sql")
    assert len(node.sql(FACTS)) == 2
    assert node.sql(FACTS) == node.sql(FACTS, "copied") == postgres.sql(FACTS)

    node.sql("INSERT INTO t VALUES (1, 'a', 'x'), (2, 'b', 'y'); INSERT INTO s.log VALUES ('old')")
    postgres.sql(f"""CREATE SUBSCRIPTION copy CONNECTION '{node.url()}' PUBLICATION "Some", logs""")
    wait_for("the filtered copy", lambda: postgres.sql("SELECT * FROM t, s.log") == [(2, "b", None, "old")])
    node.sql("ALTER TABLE s.log ADD at date DEFAULT '2000-01-01', SET (ttl = '1 day', ttl_column = at, ttl_paused)")
    postgres.sql("ALTER TABLE s.log ADD at date DEFAULT '2000-01-01'")
    node.sql("ALTER TABLE s.log RESET (ttl_paused)")
    wait_for("the delete of the expired row", lambda: not postgres.sql("TABLE s.log"))
    check_generated_columns(node, postgres)

    later = psql(servers, node, "-c", "CREATE TABLE s.m (k int PRIMARY KEY) WITH (replication = 'multi')")
    assert later.count('publication "logs" leaves out s.m (a multi-leader table)') == 1, later
    whole = psql(servers, node, "-c", "CREATE PUBLICATION whole FOR ALL TABLES")
    assert "leaves out s.m" in whole and "leaves out kv.records" in whole, whole
    check_calls(node)


def subscribe(source: Server, subscriber: Postgres) -> None:
    """The subscriber's tables have a column of their own, and it notes each delete and each event."""
    source.sql(f"{SUBSCRIBED}; {CHOICES}")
    subscriber.sql(f"""{SUBSCRIBED}; CREATE TABLE seen (number serial, what text);
        ALTER TABLE member DROP email, ADD note text; ALTER TABLE users ADD note text; ALTER TABLE seat ADD note text;
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            INSERT INTO public.seen (what) VALUES (concat(TG_OP, ' ', TG_TABLE_NAME, ' ', coalesce(NEW.id, OLD.id)));
            RETURN NULL; END$$""")
    for table in "outbox", "events", "users", "member":
        events = "DELETE" if table in ("users", "member") else "INSERT OR DELETE"
        subscriber.sql(f"""CREATE TRIGGER see AFTER {events} ON {table} FOR EACH ROW EXECUTE FUNCTION see();
            ALTER TABLE {table} ENABLE ALWAYS TRIGGER see""")
    subscriber.sql(f"""CREATE SUBSCRIPTION s CONNECTION '{source.url()}'
        PUBLICATION inserts, no_updates, no_deletes, updates, whole WITH (copy_data = false, disable_on_error)""")


def check_subscriber(source: Server, subscriber: Postgres) -> None:
    """A subscriber ends with what the statements did, under each choice of actions."""

    def run(*transactions: str) -> None:
        for statements in transactions:
            source.sql(statements)
        mark = source.value("INSERT INTO done SELECT count(*) FROM done RETURNING id")
        stopped = "SELECT 1 FROM pg_subscription WHERE NOT subenabled"
        wait_for("the changes", lambda: subscriber.sql(f"SELECT id FROM done WHERE id = {mark} UNION {stopped}"))
        assert not subscriber.sql(stopped), subscriber.process.output()

    def rows(table: str) -> list[Row]:
        return subscriber.sql(f"SELECT * FROM {table} ORDER BY 1")

    subscribe(source, subscriber)
    subscriber.sql("INSERT INTO moved VALUES (1, 1)")
    run(
        *(f"INSERT INTO {table} VALUES (1, 100)" for table in ("price", "doc", "moved")),
        "INSERT INTO member VALUES (1, 'Ann', 'a@x'); INSERT INTO users VALUES (1, 'a@x')",
        "INSERT INTO seat VALUES (1, 1), (2, 2), (3, 3)",
    )
    subscriber.sql("; ".join(f"UPDATE {table} SET note = 'kept'" for table in ("member", "users", "seat")))

    run(
        "INSERT INTO outbox VALUES (5, 1); UPDATE outbox SET n = 2; DELETE FROM outbox",
        "INSERT INTO outbox VALUES (9, 1); INSERT INTO outbox VALUES (7, 1); TRUNCATE outbox",
        "INSERT INTO events VALUES (1, 1); DELETE FROM events WHERE id = 1",
        "DELETE FROM price WHERE id = 1; INSERT INTO price VALUES (1, 250)",
        "UPDATE doc SET id = 2",
        "UPDATE moved SET id = 2",
        "UPDATE member SET email = 'b@x' WHERE id = 1",
        "UPDATE users SET mail = 'b@x'",
        "UPDATE users SET id = 2",
    )
    assert rows("outbox") == [(5, 1), (7, 1), (9, 1)] and not rows("events")
    seen = [what for _, what in rows("seen")]
    assert seen == ["INSERT outbox 5", "INSERT outbox 9", "INSERT outbox 7", "INSERT events 1", "DELETE events 1"], seen
    assert (rows("price"), rows("doc"), rows("moved")) == ([(1, 250)], [(2, 100)], [(2, 100)])
    assert (rows("member"), rows("users")) == ([(1, "Ann", "kept")], [(2, "b@x", "kept")])

    # The subscriber checks `mail` after each row, so these updates must keep their order. `place` is deferrable there too.
    run(
        "INSERT INTO users VALUES (1, 'a@x')",
        """UPDATE users SET mail = '' WHERE id = 2; UPDATE users SET mail = 'b@x' WHERE id = 1;
            UPDATE users SET mail = 'a@x' WHERE id = 2""",
        "UPDATE seat SET place = place % 3 + 1",
    )
    assert rows("users") == [(1, "b@x", None), (2, "a@x", "kept")]
    assert rows("seat") == [(1, 2, "kept"), (2, 3, "kept"), (3, 1, "kept")]


def a_subscriber(servers: Servers) -> None:
    check_subscriber(servers.node(cores=2), servers.postgres())


def a_subscriber_of_a_cluster(servers: Servers) -> None:
    check_subscriber(servers.cluster("--defaults", "distdb")[1], servers.postgres())


def a_subscriber_of_postgres(servers: Servers) -> None:
    check_subscriber(servers.postgres(), servers.postgres())


def expiry(servers: Servers) -> None:
    node = servers.node()
    node.sql(
        """CREATE TABLE t (k int PRIMARY KEY, at timestamptz) WITH (ttl = '1s', ttl_column = at);
        CREATE TABLE child (k int REFERENCES t);
        INSERT INTO t SELECT generate_series(1, 3), now() - interval '2 hours'; INSERT INTO child VALUES (1)"""
    )
    wait_for("the deletes", lambda: metric(node, "deleted_rows_total") == 2 and metric(node, "errors_total"))
    assert (metric(node, "lag_seconds") or 0) > 3600
    node.process.wait_for_output("expired rows of table public.t")
    wait_for("the problem", lambda: "cannot be deleted: SQLSTATE 23503" in call(node, "GET", "/health"))

    paused = "SELECT count(*) FROM pg_class WHERE 'ttl_paused=true' = ANY (reloptions)"
    assert node.value(paused) == 0
    for kind, flags in {"files": [], "logical": ["--logical"]}.items():
        servers.distdb("backup", kind, "--http-port", node.http_port, *flags)
        servers.distdb("restore", kind, "--data-dir", f"from-{kind}")
        restored = servers.node(data=servers.folder / f"from-{kind}")
        assert restored.value(paused) == 1
        restored.sql("ALTER TABLE t RESET (ttl_paused)")
        restored.kill()
        restored.start()
        assert restored.value(paused) == 0
    copy_by_dump(servers, node, "copied")
    servers.distdb("restore", "logical", "--table", "t", "--as", "old", "--http-port", node.http_port)
    assert node.value(paused) == node.value(paused, "copied") == 1

    node.sql("DROP TABLE child")
    wait_for("the last delete", lambda: metric(node, "lag_seconds") == 0 and not node.sql("TABLE t"))
    assert "cannot be deleted" not in call(node, "GET", "/health")
    assert node.value("SELECT k FROM old") == 1
    node.sql("DROP TABLE t")
    wait_for("the end of the metrics", lambda: metric(node, "paused") is None)


if __name__ == "__main__":
    long = [a_subscriber_of_a_cluster, a_subscriber_of_postgres] if os.environ.get("DISTDB_SOAK") else []
    sys.exit(main([tools, a_subscriber, expiry, *long]))
