"""Debezium, with the default settings of its connector, gets from distdb the events that it gets from PostgreSQL 18.

DEBEZIUM_LIBS names the folder of its jars. DISTDB_SOAK=1 adds a cluster, and the same checks on PostgreSQL.
"""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

from servers import HOST, Node, Server, Servers, main, program, wait_for

# The folder also has the connectors of other databases, with their drivers and loggers.
JARS = re.compile(
    r"debezium-(api|config|connect-plugins|connector-common|connector-postgres|embedded|kafka-adapters|openlineage-api"
    r"|storage-(api|file|kafka)|util)-|connect-(api|json|runtime|transforms)-|kafka-clients-|postgresql-|jackson-"
    r"|slf4j-api-|log4j-|classgraph-|maven-artifact-|sketches-java-|jakarta\.ws\.rs-api-"
)
SCHEMA = """CREATE TABLE users (id int PRIMARY KEY, mail text UNIQUE); CREATE TABLE outbox (id text PRIMARY KEY, topic text);
    CREATE PUBLICATION dbz_publication FOR ALL TABLES"""
Event = tuple[Any, ...]


def summary(topic: str, value: dict[str, Any] | None) -> Event:
    table = topic.rpartition(".")[2]
    if value is None:
        return table, "tombstone"
    if value["op"] == "m":
        return table, value["message"]["prefix"], value["message"]["content"]
    return table, value["op"], *(value["after"].values() if value["after"] else [value["before"]["id"]])


class Debezium:
    def __init__(self, servers: Servers, server: Server) -> None:
        self.servers, self.server = servers, server
        self.start()

    def start(self) -> None:
        jars = [str(jar) for jar in sorted(program("DEBEZIUM_LIBS", "").iterdir()) if JARS.match(jar.name)]
        settings = {
            "name": "test",
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "topic.prefix": "test",
            "database.hostname": HOST,
            "database.port": self.server.pg_port,
            "database.user": self.server.superuser,
            "database.dbname": self.server.superuser,
            # These are the engine's. It would store its position, and confirm it, only once a minute.
            "offset.storage.file.filename": self.servers.folder / "offsets",
            "offset.flush.interval.ms": 0,
            "converter.schemas.enable": "false",
        }
        java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", os.pathsep.join(jars)]
        source = Path(__file__).resolve().with_name("RunDebezium.java")
        self.process = self.servers.spawn(
            "debezium", [*java, source, *(f"{name}={it}" for name, it in settings.items())]
        )
        self.taken = 0

    def events(self) -> list[Event]:
        """Those that `expect` has not yet taken."""
        lines = re.findall(r"^event (\S+) (.*)\n", self.process.output(), re.MULTILINE)
        return [summary(topic, json.loads(value)) for topic, value in lines[self.taken :]]

    def expect(self, *expected: Event) -> None:
        last = expected[-1]
        self.process.wait_for(f"the event {last}", lambda: last in self.events() or len(self.events()) >= len(expected))
        events = self.events()
        assert events == list(expected), f"Debezium gave\n{events}\ninstead of\n{list(expected)}"
        self.taken += len(expected)


def begin_with_a_slot(servers: Servers, server: Server) -> Debezium:
    """A row from between the creation of the slot and the snapshot arrives once."""
    server.sql(SCHEMA)
    server.sql("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
    server.sql("INSERT INTO users VALUES (1, 'old')")
    debezium = Debezium(servers, server)
    debezium.expect(("users", "r", 1, "old"))
    server.sql("INSERT INTO users VALUES (2, 'other')")
    debezium.expect(("users", "c", 2, "other"))
    return debezium


def check_updates(server: Server, debezium: Debezium) -> None:
    server.sql("UPDATE users SET mail = 'new' WHERE id = 1")
    server.sql("UPDATE users SET mail = 'spare' WHERE id = 2; UPDATE users SET mail = 'other' WHERE id = 1")
    debezium.expect(("users", "u", 1, "new"), ("users", "u", 2, "spare"), ("users", "u", 1, "other"))


def check_outbox(server: Server, debezium: Debezium) -> None:
    server.sql("""BEGIN; INSERT INTO outbox VALUES ('m', 'ordered'); DELETE FROM outbox;
        SAVEPOINT s; INSERT INTO outbox VALUES ('b', 'undone'); SELECT pg_logical_emit_message(true, 'app', 'undone');
        ROLLBACK TO s; INSERT INTO outbox VALUES ('z', 'paid'); SELECT pg_logical_emit_message(true, 'app', 'one');
        INSERT INTO outbox VALUES ('a', 'sent'); COMMIT""")
    server.sql("SELECT pg_logical_emit_message(true, 'app', 'two')")
    server.sql("BEGIN; SELECT pg_logical_emit_message(false, 'now', 'three'); ROLLBACK")
    server.sql("INSERT INTO users VALUES (3, 'last')")
    # The contents of messages come in Base64.
    debezium.expect(
        ("outbox", "c", "m", "ordered"),
        ("outbox", "d", "m"),
        ("outbox", "tombstone"),
        ("outbox", "c", "z", "paid"),
        ("message", "app", "b25l"),
        ("outbox", "c", "a", "sent"),
        ("message", "app", "dHdv"),
        ("message", "now", "dGhyZWU="),
        ("users", "c", 3, "last"),
    )


def check_restart(server: Server, debezium: Debezium) -> None:
    """Debezium skips what it takes for stored, by the positions of rows and messages."""
    debezium.process.stop()
    server.sql("""SELECT pg_logical_emit_message(true, 'app', 'one'); INSERT INTO outbox VALUES ('c', 'missed');
        UPDATE outbox SET topic = 'read' WHERE id = 'c'""")
    debezium.start()
    # It may repeat the last transaction.
    debezium.taken = debezium.process.wait_for("an event", debezium.events).count(("users", "c", 3, "last"))
    debezium.expect(("message", "app", "b25l"), ("outbox", "c", "c", "missed"), ("outbox", "u", "c", "read"))


def check_events(servers: Servers, server: Server) -> Debezium:
    debezium = begin_with_a_slot(servers, server)
    for check in check_updates, check_outbox, check_restart:
        check(server, debezium)
    return debezium


def check_quiet_period(servers: Servers, node: Node, debezium: Debezium) -> None:
    """Debezium confirms a transaction only with a later one. The control is a younger slot without a reader."""
    servers.distdb("setting", "set", "slot-retention", 15, "--http-port", node.http_port)
    node.sql("SELECT pg_create_logical_replication_slot('unread', 'pgoutput')")
    invalid = "SELECT slot_name, invalidation_reason FROM pg_replication_slots WHERE invalidation_reason IS NOT NULL"
    assert wait_for("an invalid slot", lambda: node.sql(invalid)) == [("unread", "idle_timeout")]
    node.sql("INSERT INTO users VALUES (4, 'later')")
    debezium.expect(("users", "c", 4, "later"))


def one_node(servers: Servers) -> None:
    node = servers.node(cores=2)
    check_quiet_period(servers, node, check_events(servers, node))


def a_cluster(servers: Servers) -> None:
    node = servers.cluster()[1]
    check_quiet_period(servers, node, check_events(servers, node))


def postgres(servers: Servers) -> None:
    check_events(servers, servers.postgres())


if __name__ == "__main__":
    sys.exit(main([one_node, *([a_cluster, postgres] if os.environ.get("DISTDB_SOAK") else [])]))
