"""Unmodified clients read the stream, and its messages equal those of PostgreSQL 18."""

import importlib
import sys
from contextlib import closing
from pathlib import Path

from pages import run_page
from reader import Message, Reader, lsn
from servers import HOST, Node, Postgres, Server, Servers, main, postgres_program, wait_for

SCHEMA = """
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (n int, t text);
CREATE DOMAIN short AS varchar(5);
CREATE TABLE t (id int PRIMARY KEY, v text, twice int GENERATED ALWAYS AS (id * 2) STORED);
CREATE TABLE typed (id bigint PRIMARY KEY, a bool, b numeric(6, 2), c float8, d char(3), e bytea, f date, g timestamptz,
    h interval, i uuid, j jsonb, k int[], l inet, m mood, n pair, o short, p time, q tsvector, r regclass);
CREATE TABLE whole (a int, b text);
ALTER TABLE whole REPLICA IDENTITY FULL;
CREATE TABLE coded (id int PRIMARY KEY, code text NOT NULL UNIQUE, v int);
ALTER TABLE coded REPLICA IDENTITY USING INDEX coded_code_key;
CREATE TABLE part (id int PRIMARY KEY, secret text, shown text);
CREATE TABLE sized (size numeric PRIMARY KEY);
CREATE TABLE late (id int PRIMARY KEY, moods mood[]);
"""
PUBLICATION = "CREATE PUBLICATION p FOR TABLE t, typed, whole, coded, sized, part (id, shown) WHERE (id > 0)"
# Each is a transaction whose changes both servers send in the same order.
CHANGES = [
    "INSERT INTO t VALUES (1, 'é')",
    "UPDATE t SET v = NULL WHERE id = 1",
    "DELETE FROM t WHERE id = 1",
    r"""INSERT INTO typed VALUES (1, true, 1.5, 0.1, 'a', '\x00ff', '2024-02-29', '2024-02-29 12:00+00', '1 day 2 s',
        'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a": [1]}', '{1,NULL}', '10.0.0.0/8', 'glad', (1, 'a b'), 'abc', '12:30',
        'a:1 b', 'pg_class')""",
    "INSERT INTO whole VALUES (1, NULL)",
    "UPDATE whole SET b = 'b'",
    "DELETE FROM whole",
    "INSERT INTO coded VALUES (1, 'a', 1)",
    "UPDATE coded SET v = 2",
    "DELETE FROM coded",
    "INSERT INTO sized VALUES (1.0)",
    "UPDATE sized SET size = 1.00",
    "UPDATE sized SET size = size",
    "INSERT INTO part VALUES (1, 'secret', 'shown'), (-1, 'filtered', 'out')",
    "INSERT INTO late VALUES (1, '{sad}')",
    "INSERT INTO whole VALUES (2, 'c')",
    "INSERT INTO whole VALUES (3, 'd'); TRUNCATE whole",
    "INSERT INTO t VALUES (9, 'a'); INSERT INTO t VALUES (8, 'b'); UPDATE t SET v = 'c' WHERE id = 9; DELETE FROM t WHERE id = 8",
    "UPDATE t SET id = 7 WHERE id = 9",
    "DELETE FROM t WHERE id = 7; INSERT INTO t VALUES (7, 'again')",
    "BEGIN; SAVEPOINT s; UPDATE t SET v = 'undone' WHERE id = 7; ROLLBACK TO s; DELETE FROM t WHERE id = 7; COMMIT",
    "INSERT INTO coded VALUES (1, 'a', 1); UPDATE coded SET id = 2; UPDATE coded SET code = 'b'; DELETE FROM coded",
    "INSERT INTO part VALUES (3, '', 'in'); UPDATE part SET id = -3 WHERE id = 3",
    r"INSERT INTO sized VALUES (2); SELECT pg_logical_emit_message(true, 'é', '\x00ff'::bytea); DELETE FROM sized",
    "SELECT pg_logical_emit_message(false, 'now', '', true)",
]
SCHEMA_CHANGES = [
    "ALTER TABLE t ADD COLUMN w varchar(7) DEFAULT 'w', DROP COLUMN v",
    "INSERT INTO t VALUES (2)",
    "ALTER TABLE t RENAME TO renamed",
    "DELETE FROM renamed",
    "ALTER TYPE mood RENAME VALUE 'glad' TO 'happy'",
    "UPDATE typed SET a = false",
    "ALTER PUBLICATION p SET TABLE part",
    "UPDATE part SET shown = 'again' WHERE id = 1",
]
SETTINGS = "SET timezone = 'Asia/Tokyo'; SET datestyle = 'German'; SET intervalstyle = 'iso_8601'; SET bytea_output = escape"
STREAM_OPTIONS = [
    "proto_version '1', publication_names 'p'",
    "proto_version '2', publication_names '\"p\"', streaming 'on', messages 'true'",
    "proto_version '3', publication_names 'P', two_phase 'off', origin 'none'",
    "proto_version '4', publication_names 'p', streaming 'parallel', \"binary\", origin 'any'",
]


def comparable(messages: list[Message]) -> list[tuple[str, bytes]]:
    """Without oids, positions, times and descriptions that repeat the last one."""
    described: dict[bytes, bytes] = {}
    result = []
    for message in messages:
        oid, body = message.body[:4], message.body
        if message.kind in "RY":
            if described.get(oid) == body:
                continue
            described[oid] = body
        if message.kind == "M":
            body = body[:1] + body[9:]
        for number, known in enumerate(described):
            body = body.replace(known, b"<%d>" % number)
        result.append((message.kind, bytes(len(message.body)) if message.kind in "BC" else body))
    return result


def streams_of(server: Server) -> list[list[tuple[str, bytes]]]:
    server.sql("CREATE DATABASE compared")
    reader = Reader(server.url("compared"))
    for statement in SCHEMA, PUBLICATION, "CREATE_REPLICATION_SLOT compared LOGICAL pgoutput", *CHANGES, *SCHEMA_CHANGES:
        reader.run(statement)
    end, streams = lsn(reader.run("IDENTIFY_SYSTEM")[2]), []
    for options in STREAM_OPTIONS:
        # PostgreSQL runs only one logical stream on a connection.
        with closing(Reader(server.url("compared"))) as stream:
            stream.run(SETTINGS)
            stream.start("compared", options=options)
            streams.append(comparable(stream.until(end)))
            stream.stop()
    reader.run("DROP_REPLICATION_SLOT compared WAIT")
    return streams


def check_messages(node: Node, postgres: Postgres) -> None:
    streams = streams_of(node)
    for ours, theirs in zip(streams, streams_of(postgres), strict=True):
        for our, their in zip(ours, theirs, strict=True):
            assert our == their, f"distdb sent\n{our}\nand PostgreSQL\n{their}"
    assert {kind for kind, _ in streams[0]} == set("BCRYIUDT")
    assert [kind for kind, _ in streams[1]].count("M") == 2
    assert streams[0] != streams[-1], "the control: the comparison tells text from binary"


def check_subscription(nodes: list[Node], postgres: Postgres, options: str) -> None:
    source = nodes[0]
    queries = [f"SELECT * FROM {table} ORDER BY 1" for table in ("t", "typed", "whole", "coded")]

    def wait_until_equal() -> None:
        wait_for("the tables' copies", lambda: postgres.value("SELECT every(srsubstate = 'r') FROM pg_subscription_rel"))
        expected = [source.sql(query) for query in queries]
        wait_for("equal tables", lambda: [postgres.sql(query) for query in queries] == expected)

    postgres.sql(SCHEMA)
    source.sql(f"{SCHEMA} {PUBLICATION}")
    source.sql("INSERT INTO t SELECT n, n FROM generate_series(100, 199) n")
    source.sql("INSERT INTO part VALUES (2, 'secret', 'copied'), (-2, 'filtered', 'out')")
    url = f"postgresql://distdb@{','.join(f'{HOST}:{node.pg_port}' for node in reversed(nodes))}/distdb"
    postgres.sql(f"CREATE SUBSCRIPTION s CONNECTION '{url}' PUBLICATION p WITH ({options})")
    # These meet the copy of the table.
    for number in range(100, 110):
        source.sql(f"UPDATE t SET id = id + 100 WHERE id = {number}")
    wait_until_equal()
    for statement in *CHANGES, "INSERT INTO coded VALUES (1, 'a'), (2, 'b')", "UPDATE coded SET code = code || 'x'":
        source.sql(statement)
    # The table has no identity when these changes commit.
    source.sql("INSERT INTO whole VALUES (4, 'a'), (5, 'b')")
    source.sql("UPDATE whole SET b = 'c'; DELETE FROM whole WHERE a = 4; ALTER TABLE whole REPLICA IDENTITY DEFAULT")
    wait_until_equal()
    assert postgres.sql("SELECT * FROM part ORDER BY id") == [(1, None, "shown"), (2, None, "copied")]
    # A subscriber retries, which would hide errors. In a cluster, an election can cause one.
    errors = postgres.value("SELECT apply_error_count + sync_error_count FROM pg_stat_subscription_stats")
    assert errors == 0 or len(nodes) > 1

    # The subscriber goes on at the next node, or at the same after its restart.
    nodes[-1].stop()
    if len(nodes) == 1:
        source.start()
    source.sql("ALTER PUBLICATION p ADD TABLE late")
    postgres.sql("ALTER SUBSCRIPTION s REFRESH PUBLICATION")
    source.sql("INSERT INTO late VALUES (2, '{glad,NULL}'); INSERT INTO whole VALUES (3, 'once')")
    queries.append("SELECT * FROM late ORDER BY 1")
    wait_until_equal()
    postgres.sql("DROP SUBSCRIPTION s")
    wait_for("the end of all slots", lambda: not source.sql("SELECT FROM pg_replication_slots"))


def check_recvlogical(servers: Servers, node: Node) -> None:
    command = [str(postgres_program("pg_recvlogical")), "-d", node.url(), "--slot", "tool", "--no-loop"]
    servers.run([*command, "--create-slot", "--plugin", "pgoutput"])
    ends = {}
    for number, word in enumerate(["first", "second"]):
        node.sql(f"INSERT INTO t VALUES ({1000 + number}, '{word}')")
        ends[word] = node.value("SELECT distdb_stream_position()::text")
    for word, end in ends.items():
        file = servers.folder / word
        servers.run([*command, "--start", "-E", end, "-f", file, "-o", "proto_version=1", "-o", "publication_names=p"])
        assert [it for it in ends if it.encode() in file.read_bytes()] == [word], file.read_bytes()
    servers.run([*command, "--drop-slot"])


def check_psycopg2(node: Node) -> None:
    # It has no type annotations.
    extras = importlib.import_module("psycopg2.extras")
    with closing(extras.LogicalReplicationConnection(node.url())) as connection:
        cursor = connection.cursor()
        cursor.create_replication_slot("python", output_plugin="pgoutput")
        cursor.start_replication("python", options={"proto_version": "1", "publication_names": "p"})
        node.sql("INSERT INTO t VALUES (2000)")
        messages = [wait_for("a message", cursor.read_message) for _ in range(4)]
        assert bytes(message.payload[0] for message in messages) == b"BRIC"
        cursor.send_feedback(flush_lsn=messages[-1].data_start, force=True)
        query = "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'python'"
        wait_for("the confirmation", lambda: lsn(node.value(query)) >= messages[-1].data_start)


def check_jdbc(servers: Servers, node: Node) -> None:
    source, url = Path(__file__).resolve().with_name("ReadSlot.java"), f"jdbc:postgresql://{HOST}:{node.pg_port}/distdb"
    output = servers.run(["java", "-cp", "/usr/share/java/postgresql.jar", source, f"{url}?user=distdb"])
    assert output.splitlines()[-1] == "BRICBRDC", output


def check_manual(servers: Servers, node: Node, postgres: Postgres) -> None:
    ports = {":5433": f":{node.pg_port}", ":5432": f":{postgres.pg_port}"}
    # Each command has its own shell, so the page's `export` does not last.
    run_page(servers, "change-streams.md", ports, {"DISTDB": node.url(), "POSTGRES": postgres.url()})


def one_node(servers: Servers) -> None:
    node, postgres = servers.node(cores=2), servers.postgres()
    check_messages(node, postgres)
    check_subscription([node], postgres, "binary = false")
    check_recvlogical(servers, node)
    check_psycopg2(node)
    check_jdbc(servers, node)
    check_manual(servers, node, postgres)


def a_cluster(servers: Servers) -> None:
    nodes = servers.cluster()
    check_subscription(nodes, servers.postgres(), "binary = true")
    check_recvlogical(servers, nodes[1])


if __name__ == "__main__":
    sys.exit(main([one_node, a_cluster]))
