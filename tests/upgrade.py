#!/usr/bin/env python3
"""Upgrades a cluster of three nodes one by one under writes, and reads back every acknowledged row.

    tests/upgrade.py OLD_DISTDB NEW_DISTDB [--same-features | --too-old] [--first-port 14000] [--keep]

The old build must be release 0.4 or later. The script needs psql, and takes 30 ports on 127.0.0.1. Exit status 0: the mixed
cluster served writes at every step, one node could go back, new features were enabled only at the end, the old build was
refused afterwards, and no row was lost. With --same-features, the old build must instead still serve afterwards.

With --too-old, the old build is release 0.2 or 0.3. One new node among old ones must then refuse to serve, say why, leave its
files alone and go back. After a stop of all nodes, two new ones must serve, and refuse the third until it is upgraded too.
"""

import argparse
import hashlib
import json
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Far more than anything should take: a slow machine is no failure.
TIMEOUT_S = 180
TABLES = {"of_raft": "raft", "of_leader": "leader", "of_multi": "multi"}
# The last feature of release 0.4.
LAST_OF_BASELINE = "row_expiry"


class Failure(Exception):
    pass


def wait_until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not is_so():
        if time.monotonic() > deadline:
            raise Failure(f"{what} takes too long")
        time.sleep(0.2)


def check(is_so: object, what: str) -> None:
    if not is_so:
        raise Failure(what)


class Node:
    def __init__(self, folder: Path, number: int, first_port: int) -> None:
        self.folder, self.number, self.name = folder, number, f"node{number + 1}"
        self.port = first_port + 10 * number
        self.pg_port, self.http_port = self.port + 8, self.port + 9
        self.join = ",".join(f"127.0.0.1:{first_port + 10 * other}" for other in range(3))
        self.log = folder / f"{self.name}.log"
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, binary: str) -> None:
        flags = {
            "node-id": self.name,
            "data-dir": self.folder / self.name,
            "certs-dir": self.folder / "certs",
            "port": self.port,
            "pg-port": self.pg_port,
            "http-port": self.http_port,
            "join": self.join,
            "cores": 1,
            "memory": "512MiB",
        }
        command = [binary, "start", *(f"--{flag}={value}" for flag, value in flags.items())]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            try:
                self.process.wait(TIMEOUT_S)
            finally:
                self.process.kill()
            self.process = None

    def get(self, path: str) -> Any:
        """The JSON of a route, or None unless it answers 200."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.http_port}{path}", timeout=10) as response:
                return json.load(response)
        except OSError:
            return None

    def is_healthy(self) -> bool:
        return self.get("/ready") is not None and (self.get("/health") or {}).get("status") == "ok"

    def reason(self) -> str:
        """Why the node says that it is not ready."""
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{self.http_port}/ready", timeout=10).close()
        except urllib.error.HTTPError as refusal:
            return str(json.load(refusal).get("reason", ""))
        except OSError:
            pass
        return ""

    def files(self) -> dict[Path, str]:
        """The digest of each file in the data directory, apart from the lock."""
        paths = (path for path in (self.folder / self.name).rglob("*") if path.is_file() and path.name != "LOCK")
        return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in paths}

    def features(self) -> set[str]:
        return set((self.get("/cluster") or {}).get("features", []))

    def psql(self, statement: str) -> subprocess.CompletedProcess[str]:
        url = f"postgresql://distdb@127.0.0.1:{self.pg_port}/distdb"
        command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", statement, url]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    def sql(self, statement: str) -> str | None:
        """What the statement returns, or None if it fails."""
        done = self.psql(statement)
        return done.stdout if done.returncode == 0 else None


class Writer(threading.Thread):
    """Inserts into each table in turn through one node."""

    def __init__(self, node: Node) -> None:
        super().__init__(daemon=True)
        self.node, self.is_done = node, threading.Event()
        self.acknowledged: dict[str, set[int]] = {table: set() for table in TABLES}

    def run(self) -> None:
        key = self.node.number * 10**9
        while not self.is_done.wait(0.1):
            for table, keys in self.acknowledged.items():
                if self.node.sql(f"INSERT INTO {table} SELECT generate_series({key}, {key + 9})") is not None:
                    keys.update(range(key, key + 10))
            key += 10

    def wait_for_more(self) -> None:
        before = {table: len(keys) for table, keys in self.acknowledged.items()}
        wait_until(
            f"a write through {self.node.name}",
            lambda: all(len(keys) > before[table] for table, keys in self.acknowledged.items()),
        )


class Cluster:
    def __init__(self, folder: Path, first_port: int) -> None:
        self.folder = folder
        self.nodes = [Node(folder, number, first_port) for number in range(3)]
        self.writers = [Writer(node) for node in self.nodes]
        self.changes = 0

    def bootstrap(self, binary: str) -> None:
        commands = [["init"]] + [["node", "--node-id", node.name, "--host", "127.0.0.1"] for node in self.nodes]
        for command in commands:
            certs = ["--certs-dir", str(self.folder / "certs")]
            subprocess.run([binary, "cert", *command, *certs], check=True, capture_output=True)
        for node in self.nodes:
            node.start(binary)
        wait_until("the bootstrap", lambda: all(node.is_healthy() for node in self.nodes))
        for table, mode in TABLES.items():
            # Without a synchronous follower, a failover may lose acknowledged rows.
            options = f"replication = '{mode}'" + (", sync_followers = 1" if mode == "leader" else "")
            self.insist(self.nodes[0], f"CREATE TABLE IF NOT EXISTS {table} (k bigint PRIMARY KEY) WITH ({options})")
        for writer in self.writers:
            writer.start()

    def insist(self, node: Node, statement: str) -> None:
        wait_until(f"{statement} on {node.name}", lambda: node.sql(statement) is not None)

    def restart(self, node: Node, binary: str) -> None:
        """Restarts a node, then has every node write rows and change the catalog and the topology."""
        print(f"{node.name} restarts with {binary}", flush=True)
        node.stop()
        node.start(binary)
        wait_until(f"the restart of {node.name}", lambda: all(other.is_healthy() for other in self.nodes))
        for writer in self.writers:
            writer.wait_for_more()
            self.changes += 1
            self.insist(writer.node, f"CREATE TABLE IF NOT EXISTS other{self.changes} (k int PRIMARY KEY)")
            setting = ["setting", "set", "replace-after", str(600 + self.changes)]
            port = ["--http-port", str(writer.node.http_port)]
            subprocess.run([binary, *setting, *port], check=True, capture_output=True)

    def check_row_order(self, node: Node) -> None:
        """Every build compares the jsonb fields of anonymous rows alike, in its part of a query."""
        self.insist(node, "CREATE TABLE IF NOT EXISTS docs (k int PRIMARY KEY, doc jsonb)")
        self.insist(node, "INSERT INTO docs SELECT i, i::text::jsonb FROM generate_series(1, 200) i ON CONFLICT DO NOTHING")
        for query, expected in [
            ("SELECT k FROM docs ORDER BY ROW(doc, k)", range(1, 201)),
            ("SELECT k FROM docs ORDER BY ROW(doc, k) LIMIT 20", range(1, 21)),
            ("SELECT k FROM docs WHERE ARRAY[ROW(doc)] < ARRAY[ROW('30'::jsonb)] ORDER BY k", range(1, 30)),
        ]:
            self.wait_for_answer(node, query, list(map(str, expected)))

    def check_long_values(self) -> None:
        """Every build reads and changes the long rows that the others have written."""
        first, body = self.nodes[0], "repeat(md5(k::text), 1000)"
        self.insist(first, "CREATE TABLE IF NOT EXISTS pages (k int PRIMARY KEY, views int, body text)")
        self.insist(first, f"INSERT INTO pages SELECT k, 0, {body} FROM generate_series(1, 20) k ON CONFLICT DO NOTHING")
        for node in self.nodes:
            self.insist(node, "UPDATE pages SET views = views + 1")
            self.wait_for_answer(node, f"SELECT count(*) FROM pages WHERE body = {body}", ["20"])

    def logs_long_values_again(self) -> bool:
        def logged() -> int:
            """Of the first node. `pg_stat_wal` would add the padding of the writers' syncs."""
            metrics = self.nodes[0].get("/cluster/metrics")
            (own,) = (node for node in metrics["nodes"] if node["node"] == metrics["node"])
            return sum(core["log_position"] for core in own["cores"])

        before = logged()
        self.check_long_values()
        return logged() - before > 20 * 32000

    def wait_for_answer(self, node: Node, query: str, expected: list[str]) -> None:
        wait_until(f"the right answer to {query}", lambda: (node.sql(query) or "").split() == expected)

    def check_rows(self) -> None:
        for writer in self.writers:
            writer.is_done.set()
            writer.join()
        for table in TABLES:
            expected = set().union(*(writer.acknowledged[table] for writer in self.writers))
            for node in self.nodes:
                self.wait_for_rows(node, table, expected)
            print(f"{table}: all {len(expected)} acknowledged rows are there")

    def wait_for_rows(self, node: Node, table: str, expected: set[int]) -> None:
        wait_until(
            f"finding all rows of {table} on {node.name}",
            lambda: expected <= set(map(int, (node.sql(f"SELECT k FROM {table}") or "").split())),
        )


# What change streams and row expiry store. Each can be repeated after an unknown outcome.
STREAM_STATEMENTS = [
    "SELECT pg_create_logical_replication_slot('s' || md5(random()::text), 'pgoutput')",
    "DROP PUBLICATION IF EXISTS feed; CREATE PUBLICATION feed FOR TABLE of_raft",
    "DROP ROLE IF EXISTS feeder; CREATE ROLE feeder REPLICATION",
    "CREATE TABLE IF NOT EXISTS expiring (at timestamptz) WITH (ttl = '1 day', ttl_column = 'at')",
]

MESSAGE = "SELECT pg_logical_emit_message(true, 'upgrade', 'done')"


def check_features(cluster: Cluster) -> None:
    """An upgraded cluster stores long values apart, and has change streams."""
    first, second, _ = cluster.nodes
    wait_until("storing long values apart", lambda: not cluster.logs_long_values_again())
    for statement in STREAM_STATEMENTS:
        cluster.insist(first, statement)
    cluster.insist(second, MESSAGE)
    cluster.insist(second, "SELECT pg_replication_slot_advance(slot_name, distdb_stream_position()) FROM pg_replication_slots")
    cluster.wait_for_answer(first, "SELECT bool_and(restart_lsn < pg_current_wal_lsn()) FROM pg_replication_slots", ["t"])
    cluster.wait_for_answer(second, "SELECT DISTINCT wal_status FROM pg_replication_slots", ["reserved"])


def upgrade(cluster: Cluster, old: str, new: str, has_same_features: bool) -> None:
    first, second, third = cluster.nodes
    cluster.bootstrap(old)
    before = first.features()
    check(LAST_OF_BASELINE in before, "the old build is from before release 0.4: pass --too-old")
    for node, binary in [(first, new), (second, new), (second, old), (third, new)]:
        cluster.restart(node, binary)
        check(first.features() == before, "a feature was enabled beside an old node")
        cluster.check_row_order(first)
        cluster.check_long_values()
    if "exact_changes" not in before:
        check(first.sql(MESSAGE) is None, "a change journal was stored beside an old node")
    subprocess.run([new, "node", "list", "--http-port", str(first.http_port)], check=True)
    cluster.restart(second, new)
    if has_same_features:
        cluster.restart(third, old)
        check(first.features() == before, "the new build has enabled a feature")
    else:
        check_new_features(cluster, old, before)
    cluster.restart(third, new)
    cluster.check_rows()


def check_new_features(cluster: Cluster, old: str, before: set[str]) -> None:
    """Once all nodes are new, the cluster enables more features and refuses the old build on its third node."""
    first, _, third = cluster.nodes
    wait_until("enabling the features", lambda: all(node.features() > before for node in cluster.nodes))
    print("enabled:", ", ".join(sorted(first.features() - before)))
    check_features(cluster)

    third.stop()
    third.start(old)
    wait_until("refusing the old build", lambda: "is too old" in third.log.read_text())
    for writer in cluster.writers[:2]:
        writer.wait_for_more()
    check(third.sql("SELECT count(*) FROM of_raft") is None, "the old build serves after the upgrade")


def upgrade_too_old(cluster: Cluster, old: str, new: str) -> None:
    first, second, third = cluster.nodes
    cluster.bootstrap(old)
    check(LAST_OF_BASELINE not in first.features(), "the old build is not too old")
    check_lone_new_node(cluster, new)
    cluster.restart(first, old)

    print("all nodes stop, and two start with the new build", flush=True)
    for node in cluster.nodes:
        node.stop()
    for node, binary in [(first, new), (second, new), (third, old)]:
        node.start(binary)
    wait_until("enabling the baseline", lambda: all(LAST_OF_BASELINE in node.features() for node in (first, second)))
    for writer in cluster.writers[:2]:
        writer.wait_for_more()
    wait_until("refusing the old build", lambda: f'node "{third.name}" is too old' in third.log.read_text())
    check(third.sql("SELECT count(*) FROM of_raft") is None, "the old build serves after the upgrade")
    cluster.restart(third, new)
    check_features(cluster)

    first.stop()
    first.start(old)
    wait_until("refusing the upgraded directory", lambda: "has format" in first.log.read_text())
    cluster.restart(first, new)
    cluster.check_rows()


def check_lone_new_node(cluster: Cluster, new: str) -> None:
    """The first node gets the new build while the others are too old for it."""
    first = cluster.nodes[0]
    print(f"{first.name} alone starts with {new}", flush=True)
    first.stop()
    before = first.files()
    first.start(new)
    wait_until("the refusal to serve", lambda: "older release: node2, node3" in first.reason())
    ways = "to release 0.4 first, or stop all its nodes"
    for place, text in [("/ready", first.reason()), ("the log", first.log.read_text()), ("psql", first.psql("SELECT").stderr)]:
        check(ways in text, f"{place} does not say how to upgrade")
    for writer in cluster.writers[1:]:
        writer.wait_for_more()
    first.stop()
    check(first.files() == before, "the new build has changed the data directory")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old")
    parser.add_argument("new")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--same-features", action="store_true", help="the new build adds no cluster feature")
    kind.add_argument("--too-old", action="store_true", help="the old build is release 0.2 or 0.3")
    parser.add_argument("--first-port", type=int, default=14000)
    parser.add_argument("--keep", action="store_true", help="keep the data and the logs")
    arguments = parser.parse_args()
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="distdb-upgrade-")), arguments.first_port)
    try:
        if arguments.too_old:
            upgrade_too_old(cluster, arguments.old, arguments.new)
        else:
            upgrade(cluster, arguments.old, arguments.new, arguments.same_features)
    except (Failure, subprocess.SubprocessError) as failure:
        print(f"FAILED: {failure}; the logs are in {cluster.folder}", file=sys.stderr)
        return 1
    finally:
        for writer in cluster.writers:
            writer.is_done.set()
        for node in cluster.nodes:
            node.stop()
    if arguments.keep:
        print(f"the data and the logs are in {cluster.folder}")
    else:
        shutil.rmtree(cluster.folder)
    print("the upgrade succeeded")
    return 0


if __name__ == "__main__":
    sys.exit(main())
