"""Replication connections: their commands, positions, privileges and ends."""

import os
import struct
import sys
import time

from reader import Reader, kinds, lsn, refused
from servers import Node, Servers, main, wait_for

SCHEMA = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE other (id int); CREATE PUBLICATION p FOR TABLE t"
CREATE = "CREATE_REPLICATION_SLOT x LOGICAL pgoutput"
START = "START_REPLICATION SLOT s LOGICAL 0/0"
OPTIONS = "proto_version '1', publication_names 'p'"
REFUSALS = {
    "0A000": [
        "BASE_BACKUP",
        "CREATE_REPLICATION_SLOT x PHYSICAL",
        "CREATE_REPLICATION_SLOT x LOGICAL wal2json",
        f"{CREATE} TWO_PHASE",
        f"{CREATE} (TWO_PHASE)",
        "START_REPLICATION 0/0",
        f"{START} (proto_version '5', publication_names 'p')",
        f"{START} ({OPTIONS}, streaming 'on')",
        f"{START} ({OPTIONS}, two_phase 'on')",
        f"{START} ({OPTIONS}, unknown 'it''s')",
    ],
    "22023": [
        START,
        f"{START} ({OPTIONS}, binary 'perhaps')",
        f"{START} ({OPTIONS}, origin 'here')",
        f"{CREATE} (SNAPSHOT 'keep')",
        f"START_REPLICATION SLOT s LOGICAL FFFFFFFF/FFFFFFFF ({OPTIONS})",
    ],
    "25P01": [f"{CREATE} USE_SNAPSHOT"],
    "42601": ["IDENTIFY_SYSTEM é", f"{CREATE} USE_SNAPSHOT EXPORT_SNAPSHOT", f"{START} (a 'b", f"{START} (", START[:-1]],
    "42602": [f"{START} (proto_version '1', publication_names 'p,')", 'CREATE_REPLICATION_SLOT "X" LOGICAL pgoutput'],
    "42704": ["DROP_REPLICATION_SLOT x WAIT", f"START_REPLICATION SLOT x LOGICAL 0/0 ({OPTIONS})"],
    "42710": ["CREATE_REPLICATION_SLOT s LOGICAL pgoutput"],
    "54000": [START + " " * 70_000],
}


def present(node: Node) -> int:
    return lsn(node.value("SELECT distdb_stream_position()::text"))


def confirmed(node: Node, slot: str = "s") -> int:
    return lsn(node.value(f"SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = '{slot}'"))


def wait_for_release(node: Node) -> None:
    wait_for("the release of the slots", lambda: not node.sql("SELECT FROM pg_replication_slots WHERE active"))


def with_slot(node: Node) -> Node:
    node.sql(SCHEMA)
    row = Reader(node.url()).run('create_replication_slot "s" LOGICAL "pgoutput" NOEXPORT_SNAPSHOT;')
    assert (row[0], lsn(row[1]), *row[2:]) == ("s", confirmed(node), "", "pgoutput"), row
    return node


def streaming(node: Node, *settings: str) -> Reader:
    reader = Reader(node.url())
    for setting in settings:
        reader.run(f"SET {setting}")
    reader.start("s")
    return reader


def check_commands(node: Node) -> None:
    with refused("startup"):
        Reader(node.url(), "true")
    with refused("startup"):
        Reader(node.url(), "database&client_encoding=LATIN1")
    with refused("42601"):
        Reader(node.url(), "false").run("IDENTIFY_SYSTEM")
    reader, before = Reader(node.url()), present(node)
    _, timeline, position, database = reader.run("IDENTIFY_SYSTEM")
    assert (timeline, database) == ("1", "distdb") and before <= lsn(position) <= present(node)
    assert reader.run("SHOW wal_level") == ["logical"]
    for state, commands in REFUSALS.items():
        for command in commands:
            with refused(state):
                reader.run(command)
    for command in [f"{CREATE} USE_SNAPSHOT", f"{CREATE} EXPORT_SNAPSHOT", f"{START} ({OPTIONS})"]:
        reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM t")
        with refused("25001"):
            reader.run(command)
        with refused("25P02"):
            reader.run("IDENTIFY_SYSTEM")
        reader.run("ROLLBACK")
    assert node.sql("SELECT slot_name FROM pg_replication_slots") == [("s",)]
    node.sql("CREATE DATABASE elsewhere")
    with refused("55000"):
        Reader(node.url("elsewhere")).start("s")


def check_snapshots(node: Node, other: Node) -> None:
    """A row is in the snapshot or in the stream, never in both."""
    begin = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ"
    user, exporter, importer = Reader(node.url()), Reader(node.url()), Reader(other.url(), "false")
    other.sql("DELETE FROM t; INSERT INTO t VALUES (1)")
    user.run(begin)
    user.run("CREATE_REPLICATION_SLOT used TEMPORARY LOGICAL pgoutput (SNAPSHOT 'use', TWO_PHASE false)")
    name = exporter.run("CREATE_REPLICATION_SLOT exported TEMPORARY LOGICAL pgoutput")[2]
    other.sql("INSERT INTO t VALUES (2)")
    importer.run(f"{begin}; SET TRANSACTION SNAPSHOT '{name}'")
    for reader in user, importer:
        assert reader.run("SELECT array_agg(id) FROM t; COMMIT") == ["{1}"]
    for reader, slot in (user, "used"), (exporter, "exported"):
        reader.start(slot)
        assert kinds(reader.until(present(node))) == "BRIC"
        reader.close()
    wait_for("the end of temporary slots", lambda: not other.sql("SELECT FROM pg_replication_slots WHERE temporary"))


def check_positions(node: Node, other: Node) -> None:
    for statement in ["t VALUES (1), (2), (3)", "other VALUES (1)", "t VALUES (4)"]:
        node.sql(f"INSERT INTO {statement}")
    reader, end = streaming(node), present(node)
    first = reader.until(end)
    assert kinds(first) == "BRIIICBIC"
    assert first[2].lsn < first[3].lsn < first[4].lsn
    _, commit_lsn, end_lsn, micros = struct.unpack(">BQQq", first[5].body)
    assert (commit_lsn + 1, end_lsn) == (first[5].lsn, first[5].lsn) and first[0].body[:8] == first[5].body[1:9]
    assert abs(micros / 1e6 + 946_684_800 - time.time()) < 600
    with refused("55006"):
        streaming(other)

    # Clients that add a message's length must not confirm the transaction that they are in.
    for message in first[:5]:
        reader.confirm(message.lsn + 1 + len(message.body))
    reader.stop()
    size = sum(31 + len(message.body) for message in first)
    assert other.sql("SELECT total_txns, total_bytes, spill_txns FROM pg_stat_replication_slots") == [(2, size, 0)]
    reader = streaming(other)
    assert [message.lsn for message in reader.until(end)] == [message.lsn for message in first]
    reader.stop()
    reader.start("s", after=end_lsn)
    assert kinds(reader.until(end)) == "BRIC"
    reader.confirm(end_lsn)
    reader.stop()
    assert confirmed(node) == end_lsn

    reader.start("s")
    assert kinds(reader.until(end)) == "BRIC"
    reader.confirm(2**64 - 1)
    reader.close()
    wait_for_release(node)
    node.sql("DELETE FROM t WHERE id = 4")
    reader = streaming(node)
    assert kinds(reader.until(present(node)))[-2:] == "DC", "a confirmation counts only for what was sent"
    reader.stop()


def check_surplus(node: Node, other: Node) -> None:
    """A client that adds 1 to the position before a commit does not confirm that commit."""
    for key in 10, 11:
        node.sql(f"INSERT INTO t VALUES ({key})")
    reader, end = streaming(other), present(node)
    *_, commit, _, row, last = (message.lsn for message in reader.until(end))
    reader.confirm(commit + 1)
    reader.stop()
    assert commit - 64 < confirmed(node) <= commit
    # Debezium resumes from a row's LSN, but not from one below restart_lsn.
    restart = "SELECT restart_lsn::text FROM pg_replication_slots WHERE slot_name = '{}'"
    node.sql("SELECT pg_create_logical_replication_slot('later', 'pgoutput')")
    assert lsn(node.value(restart.format("s"))) <= row < lsn(node.value(restart.format("later")))
    node.sql("SELECT pg_drop_replication_slot('later')")

    reader.start("s", after=last - 1)
    assert kinds(reader.until(end)) == "BRIC"
    reader.confirm(last)
    reader.stop()
    assert confirmed(node) == last - 1

    # A row of a confirmed transaction may have had this LSN, and Debezium would skip a new row that has it too.
    reader.start("s", after=row)
    assert [message.lsn for message in reader.until(end) if message.kind == "I"] == [row - 1]
    reader.stop()


def check_repeats(node: Node, other: Node) -> None:
    """Each change of a row, and each logical message, has a position of its own, which is the same on every node."""
    node.sql("SELECT pg_replication_slot_advance('s', distdb_stream_position())")
    node.sql("""INSERT INTO t VALUES (21); SELECT pg_logical_emit_message(true, 'app', 'sent');
        UPDATE t SET id = 20 WHERE id = 21; DELETE FROM t WHERE id = 20""")
    node.sql("BEGIN; SELECT pg_logical_emit_message(false, 'app', 'also sent'); ROLLBACK")
    end, streams = present(node), []
    for source, options in (node, ", messages"), (other, ", messages 'on'"), (node, ""):
        reader = Reader(source.url())
        reader.start("s", options=OPTIONS + options)
        streams.append([message for message in reader.until(end) if message.kind != "R"])
        reader.stop()
    assert [kinds(stream) for stream in streams] == ["BIMUDCM", "BIMUDCM", "BIUDC"], streams
    positions = [message.lsn for message in streams[0][1:]]
    assert streams[0] == streams[1] and positions[:5] == sorted(set(positions[:5])) and positions[5] > positions[4]


def check_ends(node: Node, other: Node) -> None:
    reader = streaming(node)
    shown = other.sql(f"SELECT backend_type, state, query FROM pg_stat_activity WHERE pid = {reader.pid}")
    assert shown == [("walsender", "active", f"{START} ({OPTIONS})")], shown
    other.sql(f"SELECT pg_cancel_backend({reader.pid})")
    with refused("57014"):
        reader.drain()
    reader.start("s")
    other.sql(f"SELECT pg_terminate_backend({reader.pid})")
    with refused("57P01"):
        reader.drain()
    for garbage in b"r", b"x" * 100_000:
        reader = streaming(node)
        reader.send(garbage)
        with refused("08P01"):
            reader.drain()
    reader = streaming(node, "wal_sender_timeout = 200", "statement_timeout = 100")
    with refused("08006"):
        reader.drain()

    reader, dropper = streaming(node), Reader(other.url())
    with refused("55006"):
        dropper.run("DROP_REPLICATION_SLOT s")
    dropper.connection.send_query(b"DROP_REPLICATION_SLOT s WAIT")
    reader.until(present(node))
    reader.stop()
    dropper.result()
    assert not node.sql("SELECT FROM pg_replication_slots")


def one_node(servers: Servers) -> None:
    node = with_slot(servers.node(cores=2))
    check_commands(node)
    for check in check_positions, check_surplus, check_snapshots, check_repeats, check_ends:
        check(node, node)


def a_cluster(servers: Servers) -> None:
    nodes = servers.cluster()
    with_slot(nodes[0])
    for check in check_positions, check_surplus, check_snapshots, check_repeats, check_ends:
        check(nodes[1], nodes[2])


def a_client_that_does_not_read(servers: Servers) -> None:
    node = with_slot(servers.node())
    node.sql("INSERT INTO t VALUES (0)")
    reader = streaming(node)
    commit = reader.until(present(node))[-1].lsn
    # More than the buffers of both sockets hold.
    node.sql("INSERT INTO t SELECT n, repeat('x', 100000) FROM generate_series(1, 200) n")
    next(message for message in reader.messages() if message.kind == "I")
    reader.confirm(commit)
    wait_for("the confirmation", lambda: confirmed(node) == commit)
    node.sql(f"SELECT pg_terminate_backend({reader.pid})")
    wait_for_release(node)

    reader = streaming(node)
    messages = reader.until(present(node))
    assert kinds(messages) == f"BR{'I' * 200}C"
    node.stop()
    with refused("57P01"):
        reader.drain()


def privileges(servers: Servers) -> None:
    node = with_slot(servers.node())
    with node.connect() as administrator:
        administrator.execute("ALTER ROLE distdb PASSWORD 'test-one'; CREATE ROLE ann LOGIN PASSWORD 'test-two'")
        url = node.url(user="ann:test-two")
        with refused("startup"):
            Reader(url)
        administrator.execute("ALTER ROLE ann REPLICATION")
        reader = Reader(url)
        with refused("42501"):
            reader.run("SELECT * FROM t")
        reader.start("s")
        administrator.execute("INSERT INTO t VALUES (1)")
        next(message for message in reader.messages() if message.kind == "C")
        administrator.execute("ALTER ROLE ann NOREPLICATION")
        administrator.execute("INSERT INTO t VALUES (2)")
        with refused("42501"):
            assert all(message.kind == "k" for message in reader.messages())
        with refused("42501"):
            reader.run("DROP_REPLICATION_SLOT s")


def an_idle_client(servers: Servers) -> None:
    """It only answers requests, and confirms only commits. Its connection lasts, and its slot advances.

    The slot of a client that has confirmed a keepalive stays there.
    """
    node = with_slot(servers.node())
    node.sql("INSERT INTO t VALUES (1)")
    exact = Reader(node.url())
    exact.run("SET wal_sender_timeout = 0")
    exact.run(CREATE)
    exact.start("x")
    after = present(node) + 64
    kept = next(message.lsn for message in exact.messages() if message.lsn >= after)
    exact.confirm(kept)
    reader = streaming(node, "wal_sender_timeout = '8s'")
    commit = reader.until(present(node))[-1].lsn
    node.sql("INSERT INTO other VALUES (1)")
    end = present(node)
    for message in reader.messages():
        if message.body == b"\1":
            reader.confirm(commit)
        if confirmed(node) >= end:
            break
    exact.stop()
    assert confirmed(node, "x") == kept


if __name__ == "__main__":
    long = [a_cluster, an_idle_client] if os.environ.get("DISTDB_SOAK") else []
    sys.exit(main([one_node, a_client_that_does_not_read, privileges, *long]))
