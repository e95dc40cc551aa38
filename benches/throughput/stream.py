#!/usr/bin/env python3
"""Measures whether one reader of a change stream keeps up with a node's full TPC-B rate.

Turns without a slot alternate with turns in which pg_recvlogical reads all tables. Ten times a second one more session
inserts its clock. The lag is the time from sending such a row until the reader has it. The reader must get exactly the
committed transactions. It needs pgbench, psql and pg_recvlogical 16 or later.
"""

import argparse
import itertools
import re
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

import clients
import servers
from peers import ROOT
from servers import Failure, Machine, Server

SCHEMA = ["CREATE TABLE clock (sent text PRIMARY KEY)", "CREATE PUBLICATION everything FOR ALL TABLES"]
CLOCK_SECONDS = 0.1
# pg_recvlogical ends each message with a line feed.
COMMIT = re.compile(rb"\nC\0.{24}\n", re.DOTALL)
CLOCK = re.compile(rb"clock:(\d+);")


@dataclass
class Received:
    """What a reader has got: its transactions, and the lag of each clock row in seconds."""

    commits: int = 0
    lags: list[float] = field(default_factory=list)

    def read(self, reader: "subprocess.Popen[bytes]") -> None:
        assert reader.stdout is not None
        rest = b""
        while chunk := reader.stdout.read(1 << 16):
            now, (*transactions, rest) = time.monotonic_ns(), COMMIT.split(rest + chunk)
            self.lags += [(now - int(sent)) / 1e9 for sent in CLOCK.findall(b"".join(transactions))]
            self.commits += len(transactions)


def run_load(server: Server, options: argparse.Namespace) -> tuple[float, int, int]:
    """Gives the rate of TPC-B, the number of its transactions, and that of the clock rows."""
    with tempfile.TemporaryDirectory() as name:
        load = clients.start(clients.Pgbench(None).command(server, options.scale, options.seconds, Path(name)))
        psql, rows = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", server.conninfo()], 0
        with subprocess.Popen(psql, stdin=subprocess.PIPE, text=True) as clock:
            while load.poll() is None:
                print(f"INSERT INTO clock VALUES ('clock:{time.monotonic_ns()};');", file=clock.stdin, flush=True)
                rows += 1
                time.sleep(CLOCK_SECONDS)
        output = clients.finish(load)
    return clients.runs_per_second(output), int(re.findall(r"actually processed: (\d+)", output)[0]), rows


def run_with_reader(server: Server, options: argparse.Namespace) -> tuple[float, list[float]]:
    """Gives the rate of TPC-B and the lags."""
    command, received = ["pg_recvlogical", "-d", server.conninfo(), "--slot", "bench", "--no-loop"], Received()
    clients.finish(clients.start([*command, "--create-slot", "--plugin", "pgoutput"]))
    start = ["--start", "-f", "-", "-o", "proto_version=1", "-o", "publication_names=everything"]
    with subprocess.Popen([*command, *start], stdout=subprocess.PIPE, bufsize=0) as reader:
        thread = threading.Thread(target=received.read, args=[reader])
        thread.start()
        try:
            rate, transactions, rows = run_load(server, options)
            deadline = time.monotonic() + clients.GRACE_SECONDS
            while len(received.lags) < rows and reader.poll() is None and time.monotonic() < deadline:
                time.sleep(CLOCK_SECONDS)
            # The last transactions can follow the last clock row.
            time.sleep(2)
        finally:
            reader.terminate()
            thread.join()
    clients.finish(clients.start([*command, "--drop-slot"]))
    if received.commits != transactions + rows:
        raise Failure(f"the reader has {received.commits} of {transactions + rows} transactions")
    return rate, received.lags


def run(server: Server, options: argparse.Namespace) -> None:
    clients.initialize(server, options.scale)
    clients.sql(server, *SCHEMA)
    print("| Per second without a slot | With a reader | Ratio | Median lag, s | Greatest lag, s |")
    print("| --- | --- | --- | --- | --- |")
    for turn in range(options.turns):
        # Every other turn goes backwards, so that neither side always has the older tables.
        first = None if turn % 2 else run_load(server, options)[0]
        rate, lags = run_with_reader(server, options)
        alone = first or run_load(server, options)[0]
        figures = f"{rate / alone:.2f} | {statistics.median(lags):.2f} | {max(lags):.2f}"
        print(f"| {alone:,.0f} | {rate:,.0f} | {figures} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--distdb", type=Path, default=ROOT / "target" / "release" / "distdb")
    add("--shape", choices=list(servers.SHAPES), default="single", help="a single node, a cluster of one, three nodes")
    add("--turns", type=int, default=3)
    add("--seconds", type=int, default=15, help="of each side in a turn")
    add("--scale", type=int, default=10, help="of pgbench")
    add("--cores", type=int, default=2)
    add("--memory-mib", type=int, default=1024)
    add("--folder", type=Path, default=Path("/var/tmp"), help="for the data; it should be on a real disk")
    add("--port", type=int, default=15800, help="the first of the ports that the nodes use")
    options = parser.parse_args()
    if min(options.turns, options.seconds, options.scale) < 1:
        parser.error("--turns, --seconds and --scale must be at least 1")
    with tempfile.TemporaryDirectory(prefix="distdb-stream.", dir=options.folder) as name:
        machine = Machine(Path(name), itertools.count(options.port), options.cores, options.memory_mib)
        try:
            with servers.distdb(machine, options.shape, options.shape, options.distdb.resolve(), None) as server:
                run(server, options)
        except Failure as failure:
            sys.exit(f"FAILED: {failure}")


if __name__ == "__main__":
    main()
