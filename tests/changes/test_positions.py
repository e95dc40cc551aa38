"""`pg_current_wal_lsn()` tells whether a slot has caught up, and time spares the slot of a reader that has everything."""

import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from threading import Event

import psycopg
from reader import Reader, Refused, kinds, lsn, lsn_text
from servers import Node, Servers, main, postgres_program, wait_for
from test_follow import Backup

SCHEMA = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE hidden (id int, v bytea); CREATE PUBLICATION p FOR TABLE t"
# Each reaches the tablets by another path.
CHANGES = [
    "INSERT INTO t VALUES (1)",
    "INSERT INTO t SELECT generate_series(2, 20)",
    "UPDATE t SET v = 'v' WHERE id = 1",
    "BEGIN; DELETE FROM t WHERE id = 2; UPDATE t SET v = 'w'; COMMIT",
    "INSERT INTO t SELECT g, repeat(md5(g::text), 50) FROM generate_series(100, 6000) g",
    "TRUNCATE t",
]


def current(node: Node) -> int:
    """Waits out an election."""

    def ask() -> int | None:
        with suppress(psycopg.errors.SerializationFailure):
            return lsn(node.value("SELECT pg_current_wal_lsn()::text"))
        return None

    return wait_for("a position", ask)


def has_caught_up(node: Node, slot: str = "s") -> bool:
    query = "SELECT confirmed_flush_lsn >= lsn, pg_wal_lsn_diff(lsn, confirmed_flush_lsn) FROM pg_current_wal_lsn() lsn"
    ((is_there, distance),) = node.sql(f"{query}, pg_replication_slots WHERE slot_name = '{slot}'")
    assert is_there == (distance <= 0)
    return bool(is_there)


def of_slot(node: Node, column: str, slot: str = "s") -> object:
    return node.value(f"SELECT {column} FROM system.replication_slots WHERE slot_name = '{slot}'")


def create_slot(node: Node, name: str) -> int:
    return lsn(node.value(f"SELECT lsn::text FROM pg_create_logical_replication_slot('{name}', 'pgoutput')"))


def check_unread_changes(nodes: list[Node]) -> None:
    """Each change is made through one node, asked about through the next, and read through the last."""
    assert create_slot(nodes[0], "s") <= current(nodes[-1])
    with closing(Reader(nodes[-1].url())) as reader:
        reader.start("s")
        for number, change in enumerate(CHANGES):
            writer, asked = nodes[number % len(nodes)], nodes[(number + 1) % len(nodes)]
            before = current(asked)
            writer.sql(change)
            end = current(asked)
            assert not has_caught_up(asked), change
            commits = [message.lsn for message in reader.until(end) if message.kind == "C"]
            assert len(commits) == 1 and before < commits[0] <= end, change
            assert not has_caught_up(asked), f"{change} is not confirmed"

            def confirm_all(asked: Node = asked) -> bool:
                # An automatic ANALYZE is a commit too.
                end = current(asked)
                assert not reader.until(end)
                reader.confirm(end)
                return has_caught_up(asked)

            wait_for(f"the confirmation of {change}", confirm_all)


def check_clients(servers: Servers, nodes: list[Node]) -> None:
    first, last, postgres = nodes[0], nodes[-1], servers.postgres("wal_receiver_status_interval=1")
    first.sql("CREATE DATABASE other")
    first.sql("CREATE TABLE far (id int)", "other")
    postgres.sql("CREATE TABLE t (id int PRIMARY KEY, v text)")
    postgres.sql(f"CREATE SUBSCRIPTION subscriber CONNECTION '{last.url()}' PUBLICATION p")
    wait_for("the table's copy", lambda: postgres.value("SELECT every(srsubstate = 'r') FROM pg_subscription_rel"))
    options = ["-o", "proto_version=1", "-o", "publication_names=p", "-f", "changes", "-F", "1", "-s", "1"]
    servers.spawn("reader", [postgres_program("pg_recvlogical"), "-d", first.url(), "-S", "s", "--start", *options])
    create_slot(first, "unread")
    follower = Backup(servers).follow(first)
    backup = first.value("SELECT slot_name FROM pg_replication_slots WHERE database IS NULL")
    for change, database in [("t VALUES (1)", None), ("hidden VALUES (1)", None), ("far VALUES (1)", "other")]:
        before = current(last)
        first.sql(f"INSERT INTO {change}", database)
        assert current(last) > before and not has_caught_up(last, "unread")
        wait_for("the subscriber", lambda: has_caught_up(last, "subscriber"))
        assert postgres.sql("SELECT id FROM t") == [(1,)]
        wait_for("the other readers", lambda: has_caught_up(last) and has_caught_up(last, backup))
    assert last.sql("SELECT replay_lsn >= pg_current_wal_lsn() FROM pg_stat_replication") == [(True,)] * 3

    def stands_still() -> bool:
        """For longer than the slots, their ledger and the clock samples take to be written again."""
        end, lag = current(first), of_slot(first, "lag_seconds", "unread")
        wait_for("six seconds", lambda: of_slot(first, f"lag_seconds > {lag} + 6", "unread"))
        first.sql("SELECT * FROM t; BEGIN; INSERT INTO t VALUES (2); ROLLBACK")
        return all(current(node) == end for node in nodes)

    wait_for("a position that stands still", stands_still)
    assert follower.is_running() and all(has_caught_up(first, slot) for slot in ("s", "subscriber", backup))

    # This slot is past the end, which is no error.
    follower.kill()
    with first.connect() as connection:
        advance = "SELECT pg_replication_slot_advance('unread', {})"
        connection.execute(advance.format("distdb_stream_position()").encode())
        connection.execute(advance.format("pg_current_wal_lsn()").encode())
        with suppress(psycopg.errors.ObjectNotInPrerequisiteState):
            connection.execute(advance.format(f"'{lsn_text(before)}'").encode())
            raise AssertionError("the control: a slot has gone back")


def check_copy_and_stream(nodes: list[Node]) -> None:
    """As Debezium with a slot that exists already: a query of the catalog, the position, the rows, and then the stream."""
    first, last = nodes[0], nodes[-1]
    first.sql("TRUNCATE t")
    create_slot(first, "early")
    with last.connect() as connection:
        connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class")
        first.sql("INSERT INTO t VALUES (1)")
        start = lsn(connection.execute("SELECT pg_current_wal_lsn()::text").fetchall()[0][0])
        first.sql("INSERT INTO t VALUES (2)")
        assert connection.execute("SELECT id FROM t").fetchall() == [(1,)]
        # Now that it has read rows, the snapshot stays, while the position goes on.
        assert lsn(connection.execute("SELECT pg_current_wal_lsn()::text").fetchall()[0][0]) > start
        assert connection.execute("SELECT id FROM t").fetchall() == [(1,)]
    with closing(Reader(first.url())) as reader:
        reader.start("early", start)
        messages = reader.until(current(first))
        assert kinds(messages) == "BRIC" and messages[2].body.endswith(b"2n")

    # A cursor keeps the snapshot, although its routine has read nothing yet.
    first.sql("CREATE FUNCTION counted() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM t'")
    with last.connect() as connection:
        connection.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR SELECT counted()")
        first.sql("INSERT INTO t VALUES (3)")
        connection.execute("SELECT pg_current_wal_lsn()")
        assert connection.execute("FETCH c").fetchall() == [(2,)]


def check_restarts(nodes: list[Node]) -> None:
    for number, node in enumerate(nodes):
        node.sql(f"INSERT INTO hidden VALUES ({number})")
        ends, other = [current(node)], nodes[number - 1]
        node.stop() if number else node.kill()
        if other is not node:
            ends.append(current(other))
        node.start()
        ends.append(current(node))
        other.sql("DELETE FROM hidden")
        assert ends == sorted(ends) and ends[-1] < current(node)


def check_positions(servers: Servers, nodes: list[Node]) -> None:
    assert current(nodes[0]) > 0
    nodes[0].sql(SCHEMA)
    check_unread_changes(nodes)
    check_clients(servers, nodes)
    check_copy_and_stream(nodes)
    check_restarts(nodes)


@contextmanager
def reading_without_confirming(node: Node, slot: str) -> Iterator[None]:
    """A reader that answers, like a Debezium without heartbeats after its last transaction."""
    is_over = Event()

    def read(reader: Reader) -> None:
        with suppress(Refused):
            for _ in reader.messages():
                reader.confirm(0)
                if is_over.is_set():
                    return reader.stop()

    with closing(Reader(node.url())) as reader, ThreadPoolExecutor() as pool:
        reader.start(slot)
        reading = pool.submit(read, reader)
        try:
            yield
        finally:
            is_over.set()
        reading.result()


def check_retention(servers: Servers, nodes: list[Node]) -> None:
    first, last = nodes[0], nodes[-1]
    first.sql(SCHEMA)
    for slot in ("s", "unread", "silent", "left"):
        create_slot(first, slot)
    # It confirms only what it has saved, and saves every five minutes.
    follow = ["backup", "backups", "--follow", "--interval", "300", "--http-port", str(first.http_port)]
    servers.spawn("follow", [servers.binary, *follow]).wait_for_output("following with slot")
    backup = first.value("SELECT slot_name FROM pg_replication_slots WHERE database IS NULL")
    first.sql("INSERT INTO t VALUES (1)")
    setting = ["setting", "set", "--http-port", str(first.http_port)]

    def wait_for_loss(slot: str, limit: str) -> None:
        assert limit in str(wait_for(f"the loss of {slot}", lambda: of_slot(first, "invalidation", slot)))

    def has_lagged() -> object:
        """Beyond the setting, and the ten seconds that a connected reader gets in any case."""
        assert of_slot(first, "state") == of_slot(first, "state", backup) == "active"
        return of_slot(first, "lag_seconds > 14", backup)

    with reading_without_confirming(last, "s"), reading_without_confirming(last, "left"):
        with closing(Reader(last.url())) as silent:
            silent.run("SET wal_sender_timeout = '2s'")
            silent.start("silent")
            servers.distdb(*setting, "slot-retention", 8)
            wait_for_loss("unread", "slot-retention")
            wait_for_loss("silent", "slot-retention")
        wait_for("a long lag", has_lagged)
    # The time counts from the reader's end, not from its confirmed position.
    lag = of_slot(first, "lag_seconds")
    wait_for("the keeper's next round", lambda: of_slot(first, f"lag_seconds > {lag} + 2"))
    with reading_without_confirming(first, "s"):
        wait_for_loss("left", "slot-retention")
        assert of_slot(first, "state") == "active"
        servers.distdb(*setting, "slot-bytes", 1 << 20)
        # Compression would shrink repeated text to less than the limit.
        first.sql("INSERT INTO hidden SELECT g, sha512(g::text::bytea) FROM generate_series(1, 40000) g")
        wait_for_loss("s", "slot-bytes")


def positions_of_one_node(servers: Servers) -> None:
    check_positions(servers, [servers.node(cores=2)])


def positions_of_a_cluster(servers: Servers) -> None:
    check_positions(servers, servers.cluster())


def retention_on_one_node(servers: Servers) -> None:
    check_retention(servers, [servers.node(cores=2)])


def retention_in_a_cluster(servers: Servers) -> None:
    check_retention(servers, servers.cluster())


if __name__ == "__main__":
    sys.exit(main([positions_of_one_node, positions_of_a_cluster, retention_on_one_node, retention_in_a_cluster], 2))
