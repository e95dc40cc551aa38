"""The change journal has whole rows, and does not keep a full disk from being emptied."""

import shutil
import sys
from contextlib import closing
from functools import partial

import psycopg
from reader import Message, Reader, kinds, lsn
from servers import Node, Servers, main, wait_for


def changes(node: Node) -> list[Message]:
    with closing(Reader(node.url())) as reader:
        reader.start("s")
        sent = reader.until(lsn(node.value("SELECT distdb_stream_position()::text")))
    return [message for message in sent if message.kind != "R"]


def rows_that_a_cascade_deletes(servers: Servers) -> None:
    node = servers.node(cores=2)
    node.sql("""CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE, note text);
        CREATE PUBLICATION p FOR TABLE child; INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1, 1, 'old')""")
    node.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
    node.sql("UPDATE child SET note = 'changed'; INSERT INTO child VALUES (2, 1, 'new'); DELETE FROM parent")
    sent = changes(node)
    assert kinds(sent) == "BUIDDC" and sent[1].body.endswith(b"changed") and sent[2].body.endswith(b"new"), sent


def is_refused(node: Node, statement: str) -> bool:
    try:
        node.sql(statement)
    except psycopg.errors.DiskFull:
        return True
    return False


def check_reserve(servers: Servers, node: Node) -> None:
    def reserve(times_free: float) -> None:
        size = int(shutil.disk_usage(node.data).free * times_free)
        servers.distdb("setting", "set", "disk-reserve", f"{size >> 20}MiB", "--http-port", node.http_port)

    node.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE probe (id int); CREATE PUBLICATION p FOR TABLE t")
    node.sql("INSERT INTO t VALUES (1), (2), (3)")
    node.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
    reserve(1.5)
    wait_for("the reserve", lambda: is_refused(node, "INSERT INTO probe VALUES (1)"))
    node.sql("DELETE FROM t WHERE id < 3")
    for is_transactional in ("true", "false"):
        message = f"SELECT pg_logical_emit_message({is_transactional}, 'a', 'b')"
        wait_for("the refusal of a message", partial(is_refused, node, message))
    reserve(4)
    wait_for("half the reserve", lambda: is_refused(node, "BEGIN; DELETE FROM t; ROLLBACK"))
    node.sql("TRUNCATE t")
    assert kinds(changes(node)) == "BDDCBTC"


def reserve_of_one_node(servers: Servers) -> None:
    check_reserve(servers, servers.node(cores=2))


def reserve_of_a_cluster(servers: Servers) -> None:
    check_reserve(servers, servers.cluster()[0])


if __name__ == "__main__":
    sys.exit(main([rows_that_a_cascade_deletes, reserve_of_one_node, reserve_of_a_cluster]))
