"""`distdb restore --database`, into the cluster of the backup and into one whose oids mean other objects."""

import difflib
import json
import re
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from servers import HOST, PATIENCE_SECONDS, Node, Servers, main
from test_follow import Backup, stop

RELATIONS = ["customers", "app.orders", "log", "happy", "totals", "led", "pages", "sessions", "with_mood()"]
QUERIES = [
    *(f"SELECT * FROM {relation}" for relation in [*RELATIONS, "latest"]),
    "SELECT relation, types::text, owner, config, (tag).*, later FROM named",
    "SELECT body FROM named WHERE relation = 'customers'::regclass",
    "SELECT relation, config FROM named WHERE owner = 'ann'::regrole",
    "SELECT relation FROM named WHERE types @> '{mood}'",
    "SELECT relation FROM named WHERE to_tsvector(config, body) @@ 'run | cafe'",
    "SELECT id FROM latest WHERE source = 'led'::regclass",
    "SELECT string_agg(name, ',' ORDER BY name) FROM customers WHERE mail <> 'C@X'",
    "SELECT * FROM pg_publication_tables",
    "SELECT indexrelid::regclass FROM pg_index WHERE indisreplident",
    "SELECT has_function_privilege('bob', 'pg_sleep(float8)', 'EXECUTE'), current_setting('statement_timeout')",
    "SELECT datacl::text, shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database()",
    """SELECT setrole::regrole, setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
        WHERE datname = current_database()""",
    "SET ROLE bob; SELECT name FROM customers",
]


def create_shop(node: Node) -> None:
    node.sql("CREATE ROLE bob; CREATE ROLE ann LOGIN CREATEDB; CREATE ROLE unrelated")
    node.sql("CREATE DATABASE shop OWNER ann")
    with node.connect("shop") as connection:
        for line in Path(__file__).with_name("all_objects.sql").read_bytes().splitlines():
            connection.execute(line)


def state(servers: Servers, node: Node, database: str) -> list[str]:
    """The definitions and the rows, without what a restore is meant to change."""
    dump = servers.distdb("dump", node.url(database), "--schema-only").replace(database, "shop")
    answers = [sorted(map(str, node.sql(query, database))) for query in QUERIES]
    assert all(answers), answers
    return [line for line in dump.splitlines() if not line.startswith("--")] + [row for it in answers for row in it]


def restore(servers: Servers, node: Node, *names: str, place: str = "backups", fails: bool = False) -> str:
    return servers.distdb("restore", place, "--http-port", node.http_port, "--database", *names, fails=fails)


def check_copy(servers: Servers, node: Node, database: str, said: str, expected: list[str]) -> None:
    assert "index by_number until REINDEX" in said and said.count("REINDEX") == 1, said
    assert "ALTER TABLE public.sessions RESET (ttl_paused)" in said, said
    assert "ttl_paused" in node.value("SELECT reloptions::text FROM pg_class WHERE relname = 'sessions'", database)
    node.sql("ALTER TABLE sessions RESET (ttl_paused); REINDEX INDEX by_number", database)
    found = state(servers, node, database)
    assert found == expected, "\n".join(difflib.unified_diff(expected, found))
    servers.distdb("verify", "--http-port", node.http_port, "--database", database)
    for statements, value in [
        ("INSERT INTO customers (mail) VALUES ('d@x') RETURNING id > 3 AND mood = 'glad'", True),
        ("INSERT INTO app.orders (customer) VALUES (1) RETURNING id > 20 AND ticket >= 120 AND doubled = 2", True),
        ("INSERT INTO happy VALUES (9); SELECT count(*) FROM log", 25),
        ("DELETE FROM customers WHERE id = 1; REFRESH MATERIALIZED VIEW totals; SELECT count(*) FROM totals", 1),
        ("SELECT count(*) FROM app.orders", 14),
        ("UPDATE pages SET views = views + 1 WHERE url = '/' RETURNING views", 6),
        ("UPDATE led SET n = n + 1 RETURNING n", 2),
        ("SET ROLE ann; CREATE TABLE app.new (); SELECT has_table_privilege('bob', 'app.new', 'SELECT')", True),
    ]:
        assert node.value(statements, database) == value, statements


def request(node: Node, method: str, path: str, body: bytes = b"") -> Any:
    with closing(HTTPConnection(HOST, node.http_port, timeout=PATIENCE_SECONDS)) as http:
        http.request(method, path, body, {"X-Distdb-Command": "1"})
        return json.load(http.getresponse())


def is_restoring(node: Node) -> bool:
    return "a restore is running" in str(request(node, "GET", "/health"))


def interrupt(servers: Servers, node: Node, name: str) -> None:
    """Kills a restore that has staged its tables, and waits for a chunk that is a pipe."""
    (manifest,) = servers.folder.glob("backups/*/MANIFEST")
    parts = json.loads(manifest.read_text().split("\n", 1)[1])["parts"]
    (digest,) = [it["chunks"][0]["sha256"] for it in parts if it["part"]["name"] == "shop.public.sessions"]
    chunk = manifest.parent / "chunks" / digest
    aside = chunk.rename(servers.folder / "aside")
    servers.run(["mkfifo", chunk])
    flags = ["--http-port", str(node.http_port), "--database", "shop", "--as", name]
    process = servers.spawn("restore", [servers.binary, "restore", "backups", *flags])
    process.wait_for("its first step", lambda: is_restoring(node))
    process.kill()
    aside.replace(chunk)
    assert not node.sql(f"SELECT 1 FROM pg_database WHERE datname = '{name}'")


def single_node(servers: Servers) -> None:
    node, other = servers.node(cores=2), servers.node(cores=2)
    create_shop(node)
    node.sql("INSERT INTO kv.records VALUES ('saved', '', ''); CREATE TABLE kept AS SELECT 1 AS n")
    expected = state(servers, node, "shop")
    servers.distdb("backup", "backups", "--logical", "--http-port", node.http_port)
    servers.distdb("backup", "files", "--http-port", node.http_port)
    for names, words in [
        (["shop"], "already exists"),
        (["absent"], "has no database"),
        (["shop", "--as", "x" * 64], "is not valid"),
        (["shop", "--table", "log"], "cannot be used with"),
    ]:
        assert words in restore(servers, node, *names, fails=True) and not is_restoring(node)
    check_copy(servers, node, "shop2", restore(servers, node, "shop", "--as", "shop2", place="files"), expected)
    node.sql("DROP DATABASE shop2 WITH (FORCE)")
    assert state(servers, node, "shop") == expected

    other.sql(
        "CREATE COLLATION first (provider = icu, locale = 'de'); CREATE TYPE taken AS ENUM ('a'); CREATE ROLE bob"
    )
    other.sql(";".join(f"CREATE TABLE t{n} (id serial PRIMARY KEY, e taken CHECK (e = 'a'))" for n in range(20)))
    own = servers.distdb("dump", other.url(), "--no-owner")
    interrupt(servers, other, "shop")
    servers.distdb("restore", "--discard", "--http-port", other.http_port)
    assert not is_restoring(other)
    interrupt(servers, other, "shop")
    said = restore(servers, other, "shop")
    assert "created role ann" in said and said.count("created role") == 1 and not is_restoring(other), said
    assert not other.value("SELECT rolcanlogin OR rolcreatedb FROM pg_roles WHERE rolname = 'ann'")
    other.kill()
    other.start()
    check_copy(servers, other, "shop", said, expected)
    assert servers.distdb("dump", other.url(), "--no-owner") == own

    assert "0 tables" in restore(servers, other, "postgres", "--as", "empty")
    restore(servers, other, "distdb", "--as", "old")
    assert other.value("SELECT count(*) FROM kv.records", "old") == 1
    other.sql("INSERT INTO kv.records VALUES ('own', '', ''), ('too', '', '')")
    other.sql("DROP DATABASE distdb WITH (FORCE)", "empty")
    assert "the key-value calls keep" in restore(servers, other, "distdb")
    assert other.sql("SELECT n, (SELECT count(*) FROM kv.records) FROM kept") == [(1, 2)]

    other.sql("CREATE TABLE v (id int PRIMARY KEY, r regclass) WITH (replication = 'multi', conflict = 'vector')")
    other.sql("INSERT INTO v VALUES (1, 'kept')")
    servers.distdb("backup", "siblings", "--logical", "--http-port", other.http_port)
    assert "not supported" in restore(servers, other, "distdb", "--as", "no", place="siblings", fails=True)
    assert not is_restoring(other)


def cluster(servers: Servers) -> None:
    first, second, third = servers.cluster()
    create_shop(first)
    expected = state(servers, first, "shop")
    servers.distdb("backup", "backups", "--http-port", first.http_port)
    interrupt(servers, first, "shop2")
    with first.connect("shop") as connection, connection.transaction():
        connection.execute("UPDATE customers SET name = 'writing'")
        said = restore(servers, second, "shop", "--as", "shop2")
    assert not is_restoring(second)
    # Whatever still referred to the original would break.
    first.sql("DROP DATABASE shop WITH (FORCE)")
    check_copy(servers, third, "shop2", said, expected)


def messages(servers: Servers) -> None:
    """A restore of a part speaks only of that part, and names what it leaves out."""
    node, backup = servers.cluster()[0], Backup(servers)
    node.sql("CREATE DATABASE other")
    node.sql("CREATE TABLE far (id int PRIMARY KEY) WITH (replication = 'leader')", "other")
    node.sql("CREATE TABLE led (id int PRIMARY KEY) WITH (replication = 'leader')")
    node.sql("CREATE TABLE many (id int PRIMARY KEY) WITH (replication = 'multi')")
    node.sql("CREATE TABLE plain (id int PRIMARY KEY); CREATE VIEW seen AS SELECT * FROM plain")
    node.sql('CREATE PUBLICATION one FOR TABLE plain; CREATE PUBLICATION "Two" FOR TABLE plain WHERE (id > 0)')
    follower = backup.follow(node)
    node.sql("INSERT INTO plain VALUES (1)")
    stop(follower)
    for flags, tables in [
        (["--table", "led", "--as", "led2"], ["distdb.public.led"]),
        (["--database", "other", "--as", "other2"], ["other.public.far"]),
        (["--database", "distdb", "--as", "copy"], ["distdb.public.led", "distdb.public.many"]),
        (["--data-dir", "all"], ["distdb.public.led", "distdb.public.many", "other.public.far"]),
        (["--table", "plain", "--as", "plain2"], []),
    ]:
        target = [] if "--data-dir" in flags else ["--http-port", str(node.http_port)]
        said = backup.command("restore", *flags, *target)
        assert sorted(re.findall(r"(\S+) is covered only", said)) == tables, said
    users = sorted(re.findall("note: (.*) depended on the table", said))
    assert users == ['publication "Two"', "publication one", "view public.seen"], said


if __name__ == "__main__":
    sys.exit(main([single_node, cluster, messages]))
