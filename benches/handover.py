#!/usr/bin/env python3
"""Counts the transactions that planned changes fail, by SQLSTATE, on a cluster of real nodes on this machine.

    benches/handover.py [--bin target/release] [--only restart,add,remove] [--rounds 1] [--clients 12] [--cores 1]
                        [--replication raft|leader] [--keep]

restart  each node in turn gets SIGTERM, starts again and is ready for 2.5 s
add      a fourth node joins, until no replica or partition moves any more
remove   the first node is removed; this needs the fourth

Each client has rows of its own and loops over BEGIN; SELECT; UPDATE; UPDATE; INSERT; COMMIT. A client whose node stops between two
transactions connects to another one, which is no failure. In the end the rows must add up to what was acknowledged.
The exit status is 0 if under 0.1 % of the transactions have failed, and none with 40003.
"""

import argparse
import collections
import json
import os
import random
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
ROWS = 8
WAIT_MAX_S = 600
# The cluster is at rest after so long without a job.
REST_S = 5
OPTIONS = {"raft": "", "leader": "WITH (replication = 'leader', sync_followers = 1)"}


class Refused(Exception):
    def __init__(self, state: str, message: str) -> None:
        super().__init__(f"{state} {message}")
        self.state = state


class Node:
    def __init__(self, options: argparse.Namespace, folder: str, number: int) -> None:
        self.name, self.options, self.folder = f"node{number + 1}", options, folder
        self.port = options.port + 100 * number
        self.pg_port, self.http_port = self.port + 90, self.port + 91
        self.process: subprocess.Popen[bytes] | None = None
        self.takes_clients = False

    def command(self, *words: str) -> str:
        command = [os.path.join(self.options.bin, "distdb"), *words]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    def start(self, *flags: str) -> None:
        join = ",".join(f"127.0.0.1:{self.options.port + 100 * number}" for number in range(3))
        command = [os.path.join(self.options.bin, "distdb"), "start", "--node-id", self.name, "--join", join, *flags]
        command += ["--data-dir", os.path.join(self.folder, self.name), "--certs-dir", os.path.join(self.folder, "certs")]
        command += ["--port", str(self.port), "--pg-port", str(self.pg_port), "--http-port", str(self.http_port)]
        command += ["--cores", str(self.options.cores), "--memory", "512MiB"]
        with open(os.path.join(self.folder, self.name + ".log"), "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def get(self, path: str) -> bytes | None:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.http_port}{path}", timeout=10) as response:
                return bytes(response.read())
        except OSError:
            return None

    def await_ready(self) -> None:
        wait_until(lambda: self.get("/ready") is not None, f"{self.name} is not ready")
        self.takes_clients = True


class Connection:
    """Just enough of PostgreSQL's protocol to send a statement and get a number."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.socket = socket.create_connection(("127.0.0.1", node.pg_port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile("rb")
        words = b"user\0distdb\0database\0distdb\0\0"
        self.socket.sendall(struct.pack("!II", len(words) + 8, 196608) + words)
        self.answer()

    def run(self, text: str) -> int:
        body = text.encode() + b"\0"
        self.socket.sendall(b"Q" + struct.pack("!I", len(body) + 4) + body)
        return self.answer()

    def answer(self) -> int:
        refused, value = None, 0
        while len(head := self.stream.read(5)) == 5:
            body = self.stream.read(struct.unpack("!I", head[1:])[0] - 4)
            if head[:1] == b"E":
                fields = {field[:1]: field[1:].decode(errors="replace") for field in body.split(b"\0")}
                refused = Refused(fields[b"C"], fields[b"M"] + " " + fields.get(b"D", ""))
            elif head[:1] == b"D":
                value = int(body[6:] or 0)
            elif head[:1] == b"Z" and not refused:
                return value
            elif head[:1] == b"Z":
                break
        raise refused or OSError("the connection ended")

    def close(self) -> None:
        self.stream.close()
        self.socket.close()


class Load:
    def __init__(self, nodes: list[Node]) -> None:
        self.nodes, self.is_over, self.lock = nodes, False, threading.Lock()
        self.committed, self.slowest = 0, 0.0
        self.failures: list[Refused] = []

    def work(self, number: int) -> None:
        chance, connection, serial = random.Random(number), None, number * 10**9
        while not self.is_over:
            try:
                if connection and (not connection.node.takes_clients or chance.random() < 0.02):
                    connection.close()
                    connection = None
                connection = connection or Connection(chance.choice([it for it in self.nodes if it.takes_clients]))
                connection.run("BEGIN")
            except (OSError, Refused):
                connection = None
                time.sleep(0.01)
                continue
            serial += 1
            if not self.transact(connection, [number * ROWS + chance.randrange(ROWS) for _ in range(2)], serial):
                connection.close()
                connection = None

    def transact(self, connection: Connection, keys: list[int], serial: int) -> bool:
        began = time.monotonic()
        try:
            connection.run(f"SELECT n FROM counts WHERE k = {keys[0]}")
            for key in keys:
                connection.run(f"UPDATE counts SET n = n + 1 WHERE k = {key}")
            connection.run(f"INSERT INTO receipts VALUES ({serial})")
            connection.run("COMMIT")
        except (OSError, Refused) as error:
            self.failures.append(error if isinstance(error, Refused) else Refused("08006", str(error)))
            return False
        with self.lock:
            self.committed += 1
            self.slowest = max(self.slowest, time.monotonic() - began)
        return True


def wait_until(is_done: Callable[[], bool], complaint: str) -> None:
    end = time.monotonic() + WAIT_MAX_S
    while not is_done():
        if time.monotonic() > end:
            sys.exit(f"{complaint} after {WAIT_MAX_S} s")
        time.sleep(0.1)


def await_rest(node: Node) -> None:
    busy_at = time.monotonic()

    def is_at_rest() -> bool:
        nonlocal busy_at
        health = node.get("/health")
        if health is None or json.loads(health)["jobs"]:
            busy_at = time.monotonic()
        return time.monotonic() > busy_at + REST_S

    wait_until(is_at_rest, "replicas still move")


def restart(nodes: list[Node]) -> None:
    for _ in range(nodes[0].options.rounds):
        for node in nodes:
            if node.process is None:
                continue
            # Its own clients are in the middle of their transactions.
            node.process.send_signal(signal.SIGTERM)
            node.takes_clients = False
            if node.process.wait(WAIT_MAX_S) != 0:
                sys.exit(f"{node.name} has stopped with {node.process.returncode}")
            node.start()
            node.await_ready()
            time.sleep(2.5)


def add(nodes: list[Node]) -> None:
    nodes[3].start("--token", nodes[1].command("token", "create", "--http-port", str(nodes[1].http_port)))
    nodes[3].await_ready()
    await_rest(nodes[1])


def remove(nodes: list[Node]) -> None:
    nodes[1].command("node", "remove", nodes[0].name, "--http-port", str(nodes[1].http_port))
    if nodes[0].process:
        nodes[0].process.wait(WAIT_MAX_S)
    nodes[0].process, nodes[0].takes_clients = None, False
    await_rest(nodes[1])


CHANGES = {"restart": restart, "add": add, "remove": remove}


def measure(options: argparse.Namespace, nodes: list[Node]) -> bool:
    setup = Connection(nodes[0])
    setup.run(f"CREATE TABLE counts (k INT PRIMARY KEY, n INT) {OPTIONS[options.replication]}")
    setup.run(f"CREATE TABLE receipts (k BIGINT PRIMARY KEY) {OPTIONS[options.replication]}")
    setup.run(f"INSERT INTO counts SELECT generate_series(0, {options.clients * ROWS - 1}), 0")
    setup.close()
    load = Load(nodes)
    clients = [threading.Thread(target=load.work, args=(number,), daemon=True) for number in range(options.clients)]
    for client in clients:
        client.start()
    time.sleep(2)
    for name in options.only.split(","):
        began, committed, failed, load.slowest = time.monotonic(), load.committed, len(load.failures), 0.0
        CHANGES[name](nodes)
        states = collections.Counter(failure.state for failure in load.failures[failed:])
        print(f"{name:8} {time.monotonic() - began:5.0f} s  {load.committed - committed:7} committed, ", end="")
        print(f"{states.total()} failed {dict(states)}, slowest {load.slowest:.2f} s", flush=True)
    load.is_over = True
    for client in clients:
        client.join()
    for message, count in collections.Counter(map(str, load.failures)).most_common(10):
        print(f"{count:7}  {message}")
    check = Connection(nodes[1])
    receipts, total = check.run("SELECT count(*) FROM receipts"), check.run("SELECT sum(n) FROM counts")
    unknown = sum(failure.state in ("40003", "08006") for failure in load.failures)
    is_exact = total == 2 * receipts and 0 <= receipts - load.committed <= unknown
    share = len(load.failures) / max(1, load.committed + len(load.failures))
    print(f"{share:.3%} failed, {unknown} with an unknown outcome; the rows {'' if is_exact else 'DO NOT '}add up")
    return is_exact and share < 0.001 and unknown == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", default=os.path.join(ROOT, "target/release"), help="the folder with distdb")
    parser.add_argument("--only", default=",".join(CHANGES), help="the changes, in order")
    parser.add_argument("--rounds", type=int, default=1, help="rolling restarts")
    parser.add_argument("--clients", type=int, default=12)
    parser.add_argument("--cores", type=int, default=1, help="of each node")
    parser.add_argument("--replication", choices=list(OPTIONS), default="raft")
    parser.add_argument("--port", type=int, default=13500, help="the first of 400 ports")
    parser.add_argument("--keep", action="store_true", help="keep the data directories and logs")
    options = parser.parse_args()
    if not set(options.only.split(",")) <= set(CHANGES):
        parser.error(f"--only takes {', '.join(CHANGES)}")
    folder = tempfile.mkdtemp(prefix="distdb-handover-")
    nodes, certs = [Node(options, folder, number) for number in range(4)], os.path.join(folder, "certs")
    try:
        nodes[0].command("cert", "init", "--certs-dir", certs)
        for node in nodes:
            node.command("cert", "node", "--certs-dir", certs, "--node-id", node.name, "--host", "127.0.0.1")
        for node in nodes[:3]:
            node.start()
        for node in nodes[:3]:
            node.await_ready()
        sys.exit(0 if measure(options, nodes) else 1)
    finally:
        for node in nodes:
            if node.process:
                node.process.kill()
                node.process.wait()
        if options.keep:
            print(f"kept {folder}")
        else:
            shutil.rmtree(folder)


if __name__ == "__main__":
    main()
