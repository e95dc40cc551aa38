"""Transfers flow from PostgreSQL 18 through distdb into another PostgreSQL 18, while processes are killed.

Every snapshot of every copy must have the right total, and a ledger that explains its balances. The total shows a
partial transaction, and the ledger one that was lost or repeated. DISTDB_SOAK=1 adds rounds.
"""

import os
import random
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import psycopg
from replication import Replication, assert_says
from servers import Node, Process, Row, Server, Servers, main, wait_for

IS_SOAK = "DISTDB_SOAK" in os.environ
ACCOUNTS, BALANCE = 50, 100
# The ledger has no key, so nothing but the stored position keeps an entry from being inserted twice.
TABLES = """
    CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
    CREATE TABLE ledger (payer int, payee int, amount int);
    ALTER TABLE ledger REPLICA IDENTITY FULL"""
BANK = f"{TABLES}; INSERT INTO accounts SELECT n, {BALANCE} FROM generate_series(1, {ACCOUNTS}) n"
AUDIT = f"""
    SELECT sum(balance), sum(id * (balance - {BALANCE})) - (SELECT coalesce(sum((payee - payer) * amount), 0) FROM ledger),
        (SELECT count(*) FROM ledger) FROM accounts"""


class Client:
    """Repeats some work in a thread, on a new connection after a failure of the server."""

    def __init__(self, servers: Servers, server: Server, work: Callable[[psycopg.Connection[Row]], None]) -> None:
        self.server, self.work = server, work
        self.is_stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()
        servers.cleanup.callback(self.is_stopped.set)

    def run(self) -> None:
        while not self.is_stopped.wait(0.05):
            # The copy may not have created the tables yet.
            with suppress(psycopg.Error), self.server.connect("bank") as connection:
                while not self.is_stopped.wait(0.03):
                    self.work(connection)

    def stop(self) -> None:
        self.is_stopped.set()
        wait_for("the end of a client", lambda: not self.thread.is_alive())


def transfer(connection: psycopg.Connection[Row]) -> None:
    (payer, payee), amount = sorted(random.sample(range(1, ACCOUNTS + 1), 2)), random.randint(1, 9)
    with connection.transaction():
        connection.execute("UPDATE accounts SET balance = balance - %s WHERE id = %s", [amount, payer])
        connection.execute("INSERT INTO ledger VALUES (%s, %s, %s)", [payer, payee, amount])
        connection.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", [amount, payee])


class Auditor:
    """Checks snapshots of one copy."""

    def __init__(self, servers: Servers, server: Server) -> None:
        self.snapshots, self.transfers = 0, 0
        self.wrong: list[Row] = []
        self.client = Client(servers, server, self.audit)

    def audit(self, connection: psycopg.Connection[Row]) -> None:
        [(total, unexplained, transfers)] = connection.execute(AUDIT.encode()).fetchall()
        if (total, unexplained) != (ACCOUNTS * BALANCE, 0):
            self.wrong.append((total, unexplained, transfers))
        self.snapshots, self.transfers = self.snapshots + 1, transfers

    def wait_for_more(self, follower: Process) -> None:
        goal = self.transfers + 10
        follower.wait_for("more transfers", lambda: self.transfers >= goal)


def restart(node: Node) -> None:
    node.kill()
    node.start()


def kill_at_random(bank: Replication, seconds: float, *flags: str) -> None:
    process = bank.start(*flags)
    time.sleep(random.uniform(0, seconds))
    process.kill()


def begin_with_kills(bank: Replication) -> Process:
    # PostgreSQL's new slot waits for this transaction.
    with bank.source.connect("bank") as writer, writer.transaction():
        writer.execute("INSERT INTO ledger VALUES (1, 1, 0)")
        follower = bank.start()
        follower.wait_for("the slot", lambda: bank.on_source("SELECT 1 FROM pg_replication_slots"))
        follower.kill()
    for _ in range(20 if IS_SOAK else 2):
        kill_at_random(bank, 0.4)
    return bank.follow()


def finish_with_kills(bank: Replication, writers: list[Client]) -> None:
    for writer in writers:
        writer.stop()
    kill_at_random(bank, 0.3, "--finish")
    assert_says(bank.run("--finish"), "Finished")
    bank.assert_no_trace()


def contents(server: Server) -> list[list[Row]]:
    return [sorted(server.sql(f"SELECT * FROM {table}", "bank")) for table in ("accounts", "ledger")]


def check_end(source: Server, auditors: list[Auditor]) -> None:
    expected = contents(source)
    wait_for("the last transfer", lambda: all(auditor.transfers >= len(expected[1]) for auditor in auditors))
    for auditor in auditors:
        assert contents(auditor.client.server) == expected
        assert not auditor.wrong, auditor.wrong
    print(f"{len(expected[1])} transfers, {sum(auditor.snapshots for auditor in auditors)} snapshots")


def through_a_cluster(servers: Servers) -> None:
    first, nodes, last = servers.postgres(), servers.cluster(), servers.postgres()
    bank = Replication(servers, first, nodes[0], "bank").create(BANK)
    writers, middle = [Client(servers, first, transfer) for _ in range(2)], Auditor(servers, nodes[2])
    follower = begin_with_kills(bank)

    bank.on_target("CREATE PUBLICATION onward FOR ALL TABLES")
    last.sql("CREATE DATABASE bank")
    last.sql(TABLES, "bank")
    last.sql(f"CREATE SUBSCRIPTION onward CONNECTION '{nodes[1].url('bank')}' PUBLICATION onward", "bank")
    # A subscriber copies each table by itself, so its snapshots are whole only afterwards.
    wait_for("the subscription", lambda: last.value("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel", "bank"))
    end = Auditor(servers, last)

    for _ in range(4 if IS_SOAK else 1):
        spare = bank.start()
        spare.wait_for("the refusal of a second reader", spare.output)
        follower.kill()
        follower = spare
        follower.wait_for_output("caught up")
        for node in nodes if IS_SOAK else nodes[:2]:
            restart(node)
            middle.wait_for_more(follower)
        first.kill()
        first.start()
        middle.wait_for_more(follower)
        end.wait_for_more(follower)
    finish_with_kills(bank, writers)
    check_end(first, [middle, end])

    # The control: half a transfer, as if one change was dropped.
    bank.on_target("UPDATE accounts SET balance = balance - 1 WHERE id = 1")
    wait_for("the wrong total", lambda: middle.wrong and end.wrong)
    assert contents(last) != contents(first)


def between_nodes(servers: Servers) -> None:
    source, target = servers.node(cores=2), servers.node()
    bank = Replication(servers, source, target, "bank").create(BANK, "DEFAULTS postgres")
    writers, auditor = [Client(servers, source, transfer) for _ in range(2)], Auditor(servers, target)
    follower = begin_with_kills(bank)
    for node in [source, target] * (4 if IS_SOAK else 1):
        restart(node)
        auditor.wait_for_more(follower)
    follower.kill()
    finish_with_kills(bank, writers)
    check_end(source, [auditor])

    # The control: a transaction that was applied twice.
    bank.on_target("INSERT INTO ledger SELECT * FROM ledger WHERE amount > 0 LIMIT 1")
    wait_for("the unexplained entry", lambda: auditor.wrong)


if __name__ == "__main__":
    sys.exit(main([through_a_cluster, between_nodes], workers=2))
