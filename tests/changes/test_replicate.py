"""`distdb replicate`: what it carries over, what it refuses, and how it ends. test_bank.py has the kills under load."""

import os
import re
import sys
from pathlib import Path

from pages import run_page
from replication import Replication, assert_says
from servers import HOST, Process, Servers, main, wait_for

SHOP = Path(__file__).with_name("shop.sql").read_text(encoding="utf-8")
ODD = '"odd ""schema"."täble; $1"'
SMALL = "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (1), (2)"
CHANGES = [
    "UPDATE customers SET name = 'Änne' WHERE id = 10",
    "UPDATE customers SET id = DEFAULT WHERE id = 11",
    "DELETE FROM customers WHERE id = 12",
    "INSERT INTO customers (email) VALUES ('new'); INSERT INTO orders (customer) VALUES (10)",
    "UPDATE ranks SET id = id + 1, place = place + 1",
    "UPDATE ranks SET place = 8 - place; TRUNCATE ranks; INSERT INTO ranks VALUES (1, 2)",
    f"""UPDATE {ODD} SET "select" = 'ü' WHERE "select" = ''; UPDATE {ODD} SET "a ""b"", c" = 5""",
    "DELETE FROM heap WHERE n::text = '1.00'",
    "UPDATE heap SET f = 'NaN', p = NULL WHERE ctid = (SELECT ctid FROM heap WHERE n = 2 LIMIT 1)",
    "UPDATE heap SET code = NULL WHERE n IS NULL",
    "DELETE FROM heap WHERE ctid = (SELECT ctid FROM heap WHERE n IS NULL LIMIT 1)",
    # One key stays equal, and one row has a value that its domain would now refuse.
    "UPDATE crates SET size = 1.00 WHERE size = 1; UPDATE crates SET size = 3 WHERE size = 2",
    "DELETE FROM bare; INSERT INTO bare DEFAULT VALUES",
    "TRUNCATE audit; INSERT INTO audit (what) SELECT n FROM generate_series(1, 2500) n",
    "UPDATE ranks SET place = 3; REFRESH MATERIALIZED VIEW sums; REFRESH MATERIALIZED VIEW grand",
]
OWN = "(SELECT oid FROM pg_class WHERE relnamespace::regnamespace::text ~ 'public|odd' AND relname !~ '^part')"
DEFINITIONS = [
    f"SELECT relname, relkind, relowner::regrole, relrowsecurity, relforcerowsecurity FROM pg_class WHERE oid IN {OWN}",
    f"SELECT relname, relreplident FROM pg_class WHERE oid IN {OWN} AND relkind = 'r'",
    f"SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid IN {OWN}",
    f"SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid IN {OWN} AND contype IN ('p', 'u', 'f')",
    f"SELECT conname, convalidated FROM pg_constraint WHERE conrelid IN {OWN} AND conname !~ 'not_null'",
    "SELECT convalidated FROM pg_constraint WHERE conname = 'positive'",
    """SELECT table_name, column_name, udt_name, domain_name, collation_name, is_nullable, column_default, is_generated,
       identity_generation FROM information_schema.columns WHERE table_name IN ('customers', 'orders', 'heap')""",
    "SELECT tgenabled, pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal",
    "SELECT * FROM pg_policies",
    "SELECT * FROM pg_sequences",
    "SELECT description FROM pg_description WHERE description LIKE 'said%'",
    "SELECT relname, relacl::text FROM pg_class WHERE relname IN ('orders', 'orders_id_seq')",
    "SELECT has_column_privilege('guest', 'customers', 'name', 'UPDATE'), has_function_privilege('guest', 'largest()', 'EXECUTE')",
    "SELECT defaclacl::text FROM pg_default_acl",
    "SELECT current_setting('search_path'), to_tsvector('words', 'running'), nextval('tickets'), nextval('unused')",
]


def change_and_finish(shop: Replication, follower: Process) -> str:
    for change in CHANGES:
        shop.on_source(change)
    shop.wait_for_changes(follower)
    assert_says(shop.run("--compare"), "The tables are equal")
    output = shop.run("--finish")
    assert follower.wait() == 0, follower.output()
    shop.assert_no_trace()
    for table in ["customers", "orders", "ranks", "audit", ODD, "heap", "crates", "bare", "early", "grand", "largest()"]:
        shop.assert_same(f"SELECT t::text, count(*) FROM {table} t GROUP BY 1")
    for query in DEFINITIONS:
        shop.assert_same(query)
    return output


def has_keepalive(process: Process) -> bool:
    """Whether the kernel probes one of its idle connections."""
    folder = Path(f"/proc/{process.child.pid}")
    sockets = {os.readlink(file) for file in (folder / "fd").iterdir()}
    rows = map(str.split, (folder / "net/tcp").read_text().splitlines()[1:])
    return any(row[5].startswith("02:") and f"socket:[{row[9]}]" in sockets for row in rows)


def from_postgresql(servers: Servers) -> None:
    shop = Replication(servers, servers.postgres(), servers.node(cores=2), "shop")
    shop.create(SHOP, "ENCODING LATIN1 TEMPLATE template0").on_source("""
        CREATE TABLE parts (id int PRIMARY KEY, note text CHECK (note <> '')) PARTITION BY RANGE (id);
        CREATE INDEX ON parts (note);
        CREATE TABLE part1 PARTITION OF parts FOR VALUES FROM (0) TO (10);
        CREATE TABLE part2 (note text CONSTRAINT parts_note_check CHECK (note <> ''), id int NOT NULL);
        ALTER TABLE parts ATTACH PARTITION part2 DEFAULT;
        INSERT INTO parts VALUES (1, 'a'), (2, 'b'), (11, 'c');
        CREATE TABLE parted (id int, "it's" text) PARTITION BY HASH ("it's", id);
        CREATE TABLE parted0 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE parted1 PARTITION OF parted FOR VALUES WITH (MODULUS 4, REMAINDER 1);
        CREATE TABLE parted3 PARTITION OF parted FOR VALUES WITH (MODULUS 4, REMAINDER 3);
        ALTER TABLE parted0 REPLICA IDENTITY FULL;
        ALTER TABLE parted1 REPLICA IDENTITY FULL;
        ALTER TABLE parted3 REPLICA IDENTITY FULL;
        INSERT INTO parted SELECT nullif(n % 400, 0), (ARRAY['', 'a ''b'])[n % 3] FROM generate_series(1, 1100) n""")
    assert_says(shop.refusal("--check"), "the encoding: LATIN1 becomes UTF8", "--accept-differences")
    follower = shop.follow("--accept-differences")
    assert_says(follower.output(), "table public.parts: it becomes one table")
    follower.wait_for("TCP keepalive", lambda: has_keepalive(follower))
    shop.on_source("UPDATE parts SET id = 12 WHERE id = 2; TRUNCATE part1; INSERT INTO parts VALUES (3, 'd')")
    shop.on_source("INSERT INTO parted SELECT generate_series(1, 9); TRUNCATE parted0, parted3")
    # None of these is a change of the schema.
    for statement in ["VACUUM FULL ANALYZE customers", "REINDEX TABLE CONCURRENTLY ranks"]:
        shop.on_source(statement)
    with shop.source.connect("shop") as session:
        session.execute("CREATE TEMPORARY TABLE scratch (n int UNIQUE)")
        change_and_finish(shop, follower)
    shop.assert_same("SELECT * FROM parts")
    shop.assert_same("SELECT * FROM parted")


def from_distdb(servers: Servers) -> None:
    shop = Replication(servers, servers.node(cores=2), servers.node(), "shop").create(SHOP, "DEFAULTS postgres")
    shop.on_source("""
        CREATE TABLE visits (id int PRIMARY KEY, at timestamptz) PARTITION BY RANGE (id)
            WITH (ttl = '30 days', ttl_column = 'at');
        CREATE TABLE likes (id int PRIMARY KEY) WITH (replication = 'multi');
        CREATE PUBLICATION feed FOR TABLE orders;
        CREATE TABLE keyless (a int, b int GENERATED ALWAYS AS (a) VIRTUAL);
        ALTER TABLE keyless REPLICA IDENTITY FULL""")
    assert_says(shop.refusal(), "public.likes: only Raft tables", "publication feed", "identity: public.keyless\n")
    shop.on_source("DROP TABLE keyless")
    follower = shop.follow("--skip-unsupported")
    assert shop.on_target("SELECT relname FROM pg_class WHERE reloptions::text ~ 'ttl_paused'") == [("visits",)]
    shop.on_source("ALTER TABLE visits SET (ttl_paused = true)")
    output = change_and_finish(shop, follower)
    assert_says(output, "ALTER TABLE public.visits RESET (ttl_paused)", "not carried over: the rows of table public.likes")
    shop.assert_same("SELECT table_name, replication, partitioning FROM system.tables")


def refusals_leave_no_trace(servers: Servers) -> None:
    postgres, node = servers.postgres(), servers.node()
    it = Replication(servers, postgres, node, "shop").create(f"""{SMALL};
        CREATE TABLE keyless (n int);
        CREATE TABLE virtual (a int, b int GENERATED ALWAYS AS (a) VIRTUAL);
        ALTER TABLE virtual REPLICA IDENTITY FULL;
        CREATE TABLE shapes (id serial, shape polygon);
        CREATE VIEW areas AS SELECT id FROM shapes;
        CREATE UNLOGGED TABLE cache (n int);
        CREATE TABLE child (PRIMARY KEY (id)) INHERITS (t);
        CREATE AGGREGATE total (int) (sfunc = int4pl, stype = int);
        CREATE OPERATOR === (function = int4eq, leftarg = int, rightarg = int);
        CREATE RULE quiet AS ON DELETE TO child DO INSTEAD NOTHING;
        CREATE FUNCTION seed() RETURNS void LANGUAGE sql AS 'SELECT setseed(0)';
        SELECT lo_create(0)""")
    lost = ["table public.shapes", "view public.areas", "the rows of table public.cache", "aggregate public.total"]
    lost += ["the inheritance of", "operator public.===", "rule quiet", "the body of function", "the store of large"]
    output = it.refusal("--skip-unsupported")
    assert_says(output, *(f"carried over: {what}" for what in lost), "identity: public.keyless, public.virtual\n")
    assert output.count("carried over") == len(lost), output
    it.on_source("DROP TABLE keyless, virtual")
    assert_says(it.refusal(), "--skip-unsupported")
    assert_says(it.run("--check", "--skip-unsupported"), "can be replicated")
    it.assert_no_trace()
    assert_says(it.refusal("--finish"), "no replication")
    it.on_source("INSERT INTO child (n) VALUES (3)")
    follower = it.follow("--skip-unsupported")
    it.on_source("UPDATE shapes SET id = 1; UPDATE t SET n = n + 1")
    it.wait_for_changes(follower)
    it.assert_same("SELECT * FROM ONLY t")
    assert_says(servers.distdb("replicate", postgres.url(), node.url("shop"), "--abandon", fails=True), "another source")
    assert_says(it.run("--abandon"), "Abandoned")
    assert follower.wait() == 0, follower.output()
    it.assert_no_trace()
    assert_says(it.refusal(), "not empty")
    assert_says(servers.distdb("replicate", node.url(), postgres.url(), fails=True), "not a distdb node")
    nowhere = f"postgresql://{HOST}:{servers.ports()}"
    assert_says(servers.distdb("replicate", nowhere, node.url(), fails=True), "the source: no answer")


def an_owner_with_a_password(servers: Servers) -> None:
    rules = servers.folder / "hba.conf"
    rules.write_text(f"host all postgres {HOST}/32 trust\nhost all all {HOST}/32 md5\n")
    postgres, node = servers.postgres(f"hba_file={rules}"), servers.node()
    postgres.sql("CREATE ROLE app LOGIN PASSWORD 'sesame'")
    it = Replication(servers, postgres, node, "shop").create(f"SET ROLE app; {SMALL}", "OWNER app")
    command = ["replicate", postgres.url("shop", "app:sesame"), node.url("shop"), "--no-owner"]
    assert_says(servers.distdb(*command, fails=True), "REPLICATION")
    postgres.sql("SET password_encryption = md5; ALTER ROLE app REPLICATION PASSWORD 'sesame'")
    it.on_source("ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    assert_says(servers.distdb(*command, fails=True), "row-level security")
    postgres.sql("ALTER ROLE app BYPASSRLS")
    it.on_source("CREATE TABLE theirs (id int PRIMARY KEY); GRANT SELECT ON theirs TO app")
    assert_says(servers.distdb(*command, "--check", fails=True), "table public.theirs: the role does not own it")
    it.on_source("DROP TABLE theirs; REVOKE CREATE ON DATABASE shop FROM app")
    assert_says(servers.distdb(*command, "--check", fails=True), "lacks CREATE")
    it.on_source("GRANT CREATE ON DATABASE shop TO app")
    servers.spawn("replicate", [servers.binary, *command]).wait_for_output("caught up")
    assert not it.on_target("SELECT 1 FROM pg_roles WHERE rolname = 'app'")
    assert "sesame" not in repr(it.on_target("SELECT * FROM distdb_replicate.state, distdb_replicate.lists"))
    (servers.folder / "secret").write_text("sesame\n")
    command[1] = postgres.url("shop", "app")
    servers.distdb(*command, "--abandon", "--source-password-file", "secret")
    assert not any("sesame" in process.output() for process in servers.processes)


def schema_changes_stop_it(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create(SMALL)
    follower = it.follow()
    it.on_source("CREATE TABLE extra (n int); UPDATE extra SET n = 1")
    assert follower.wait() != 0
    assert_says(follower.output(), "schema has changed: table public.extra is new")
    it.on_source("DROP TABLE extra; CREATE INDEX i ON t (n)")
    assert_says(it.refusal("--finish"), "schema has changed: index public.i is new\n")
    [(slot,)] = it.on_target("SELECT slot FROM distdb_replicate.state")
    it.on_source(f"DROP INDEX i; ALTER PUBLICATION {slot} SET (publish = 'insert')")
    assert_says(it.refusal(), f"publication {slot} was altered")
    it.on_source(f"ALTER PUBLICATION {slot} SET (publish = 'insert, update, delete, truncate')")
    follower = it.follow()
    # Only the stream shows this one.
    it.on_source("UPDATE t SET n = 0; ALTER TABLE t ADD m int; UPDATE t SET m = 1; ALTER TABLE t DROP m")
    assert follower.wait() != 0
    assert_says(follower.output(), "schema has changed: column m of table public.t")
    assert it.on_target("SELECT sum(n) FROM t") == [(3,)]
    wait_for("a free slot", lambda: it.on_source("SELECT 1 FROM pg_replication_slots WHERE NOT active"))
    it.on_source(f"SELECT pg_replication_slot_advance('{slot}', pg_current_wal_lsn())")
    assert_says(it.refusal(), "Another program has read the slot")


def finishing_finds_writers_and_differences(servers: Servers) -> None:
    it = Replication(servers, servers.postgres(), servers.node(), "shop").create(SMALL)
    follower = it.follow()
    it.on_target("DELETE FROM t WHERE id = 1")
    it.on_source("UPDATE t SET n = 5")
    assert follower.wait() != 0
    assert_says(follower.output(), "table public.t differs from the source")
    it.on_target("INSERT INTO t VALUES (1, 1)")
    with it.source.connect("shop") as writer, writer.transaction():
        writer.execute("INSERT INTO t (n) VALUES (3)")
        assert_says(it.refusal("--finish"), "still has writers", "uncommitted writes to public.t")
    # The lock holds up the comparison or the sequences, until a late write is committed.
    with it.target.connect("shop") as blocker, blocker.transaction(force_rollback=True):
        blocker.execute("ALTER SEQUENCE t_id_seq CACHE 2")
        finisher = it.start("--finish")
        finisher.wait_for_output("Comparing")
        it.on_source("INSERT INTO t (n) VALUES (4)")
    assert finisher.wait() != 0
    assert_says(finisher.output(), "still has writers")
    it.on_target("UPDATE t SET n = 6 WHERE id = 2")
    assert_says(it.refusal("--finish"), "public.t has other values")
    it.on_source("SET synchronous_commit = off; UPDATE t SET n = 7")
    it.on_source("ALTER DATABASE shop SET default_transaction_read_only = on")
    # A kill between the drops of the slot and of the publication.
    with it.source.connect("shop") as blocker:
        [(slot,)] = it.on_target("SELECT slot FROM distdb_replicate.state")
        blocker.execute(f"BEGIN READ WRITE; COMMENT ON PUBLICATION {slot} IS 'locked'".encode())
        finisher = it.start("--finish")
        finisher.wait_for("the slot's end", lambda: not it.on_source("SELECT 1 FROM pg_replication_slots"))
        finisher.kill()
    assert_says(it.run("--finish"), "Finished")
    it.assert_no_trace()
    assert it.on_target("SELECT sum(n), nextval('t_id_seq') FROM t") == [(28, 5)]


def a_large_transaction(servers: Servers) -> None:
    """Its rows are never in memory together, and no connection falls silent while the target is slow."""
    megabytes = 400 if "DISTDB_SOAK" in os.environ else 40
    it = Replication(servers, servers.postgres(), servers.node(), "shop")
    follower = it.create("CREATE TABLE t (id int PRIMARY KEY, body text)").follow()
    status = Path(f"/proc/{follower.child.pid}/status")

    def peak_megabytes() -> int:
        return int(re.findall(r"VmHWM:\s*(\d+)", status.read_text())[0]) // 1024

    before = peak_megabytes()
    it.on_source(f"INSERT INTO t SELECT n, repeat('x', 50000) FROM generate_series(1, {megabytes * 20}) n")
    it.wait_for_changes(follower)
    it.assert_same("SELECT count(*) FROM t")
    assert peak_megabytes() - before < 30, (before, peak_megabytes())

    # The first statement waits, and the second does not fit the socket's buffers.
    with it.target.connect("shop") as blocker, blocker.transaction():
        blocker.execute("LOCK TABLE t")
        it.on_source("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (0, repeat('x', 16 << 20))")
        follower.wait_for("the lock", lambda: it.on_target("SELECT 1 FROM pg_locks WHERE NOT granted"))
        reported = f"SELECT 1 FROM pg_stat_replication WHERE reply_time > '{it.source.value('SELECT now()')}'"
        follower.wait_for("a report to the source", lambda: it.on_source(reported))
    it.wait_for_changes(follower)

    # The answer about the missing row arrives although a later statement waits.
    it.on_target("DELETE FROM t WHERE id = 2")
    with it.target.connect("shop") as blocker, blocker.transaction():
        blocker.execute("SELECT FROM t WHERE id = 100 FOR UPDATE")
        it.on_source("UPDATE t SET body = '' WHERE id BETWEEN 2 AND 100")
        follower.wait_for_output("differs from the source")


def the_manual(servers: Servers) -> None:
    postgres, node = servers.postgres(), servers.node()
    run_page(
        servers,
        "applications.md",
        {"db1:5432": f"{HOST}:{postgres.pg_port}", "node1:5433": f"{HOST}:{node.pg_port}"},
        {"DISTDB_PG_PORT": str(node.pg_port), "OLD": postgres.url("shop"), "NEW": node.url("shop")},
        keeps_running=lambda command: command.startswith("distdb replicate") and command.endswith("shop"),
    )


TESTS = [
    from_postgresql,
    from_distdb,
    refusals_leave_no_trace,
    an_owner_with_a_password,
    schema_changes_stop_it,
    finishing_finds_writers_and_differences,
    a_large_transaction,
    the_manual,
]

if __name__ == "__main__":
    sys.exit(main(TESTS, workers=3))
