#!/usr/bin/env python3
"""Counts the instructions of a read by key that another node serves, under callgrind. It needs valgrind, psql and pgbench.

One client reads through a node that does not lead the table's partition, in a cluster of three nodes with one core each.
Each read is one call, which travels alone. The third node has no part in it, so its count shows the error of the measurement.

The counts leave out the kernel, and what a nearly idle cluster does in the same time, such as heartbeats. They rise on a busy
machine, where more timers fire for each read. The nodes run on the portable back end, since valgrind cannot follow io_uring.
"""

import argparse
import contextlib
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import callgrind
import local_node
from callgrind import Profile
from instructions import IDLE_SECONDS, report
from workload import Workload, run

NAMES = ["node1", "node2", "node3"]
PORTS_PER_NODE = 10
WARM_UP_READS = 200
# With fewer, connecting and planning would show in the count.
OPERATIONS_MIN = 1000
SCHEMA = [
    "CREATE TABLE remote (id int PRIMARY KEY, n int) WITH (partitions = 1)",
    "INSERT INTO remote SELECT n, n FROM generate_series(1, 100) n",
    "ANALYZE remote",
]
READ = "\\set id random(1, 100)\nSELECT n FROM remote WHERE id = :id;\n"
# Raft groups that nobody uses send fewer heartbeats, so the baseline has a few reads.
BASELINE_PAUSE_MS = 200
BASELINE_READS = IDLE_SECONDS * 1000 // BASELINE_PAUSE_MS
LEADER = "SELECT owner FROM system.partitions WHERE table_name = 'remote'"


@dataclass
class Node(Workload):
    name: str
    pid: int

    def read(self, count: int, script: str = READ) -> None:
        run("pgbench", "-n", "-M", "prepared", "-t", count, "-f-", local_node.conninfo(self.port), text=script)

    def command(self, word: str) -> float:
        """Gives callgrind a command, and returns when that was."""
        sent = time.monotonic()
        run("vgdb", f"--pid={self.pid}", word)
        return sent

    def newest_profile(self, seconds: float) -> Profile:
        newest = max(self.folder.glob("out.*"), key=lambda path: int(path.suffix[1:]))
        return Profile.parse(newest.read_text(errors="replace").splitlines(), seconds)


@contextlib.contextmanager
def cluster(binary: str, first_port: int) -> Iterator[list[Node]]:
    ports = [first_port + PORTS_PER_NODE * number for number in range(len(NAMES))]
    with local_node.data_folder() as root, contextlib.ExitStack() as stack:
        certificates = f"--certs-dir={root / 'certs'}"
        run(binary, "cert", "init", certificates)
        flags = ["--cores=1", "--memory=512MiB", "--io-backend=portable", certificates]
        flags += ["--join=" + ",".join(f"127.0.0.1:{port + 2}" for port in ports)]

        def start(name: str, port: int) -> Node:
            folder, identity = root / name, f"--node-id={name}"
            folder.mkdir()
            run(binary, "cert", "node", identity, "--host=127.0.0.1", certificates)
            wrapper = [*callgrind.COMMAND, f"--callgrind-out-file={folder / 'out'}"]
            process = stack.enter_context(local_node.running(binary, folder, port, [*flags, identity], wrapper))
            # Valgrind removes its pipes only at an orderly exit.
            stack.callback(process.wait)
            stack.callback(process.terminate)
            return Node(binary, folder, port, name, process.pid)

        # No node is ready before all have started.
        with ThreadPoolExecutor() as threads:
            nodes = list(threads.map(start, NAMES, ports))
        yield nodes


def record(nodes: list[Node], work: Callable[[], None]) -> list[Profile]:
    with ThreadPoolExecutor() as threads:
        starts = list(threads.map(lambda node: node.command("zero"), nodes))
        work()
        ends = list(threads.map(lambda node: node.command("dump"), nodes))
    return [node.newest_profile(end - start) for node, start, end in zip(nodes, starts, ends, strict=True)]


def measure(nodes: list[Node], operations: int) -> Iterator[tuple[str, Profile, int]]:
    """Gives each node's role, its profile, and the number of reads in that."""
    nodes[0].sql(*SCHEMA)
    time.sleep(IDLE_SECONDS)
    leader = nodes[0].sql(LEADER).strip()
    nodes = sorted(nodes, key=lambda node: node.name != leader)
    caller = nodes[1]
    caller.read(WARM_UP_READS)
    profiles = record(nodes, lambda: caller.read(operations))
    baselines = record(nodes, lambda: caller.read(BASELINE_READS, f"{READ}\\sleep {BASELINE_PAUSE_MS} ms\n"))
    if caller.sql(LEADER).strip() != nodes[0].name:
        sys.exit("the leader has changed during the run; try again on a quieter machine")
    for role, profile, baseline in zip(["leader", "caller", "third"], profiles, baselines, strict=True):
        profile.subtract_idle(baseline)
        yield role, profile, operations - round(BASELINE_READS * profile.seconds / baseline.seconds)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("binary", help="the program distdb")
    add("--port", type=int, default=18900, help=f"the first of {PORTS_PER_NODE * len(NAMES)} ports")
    add("--operations", type=int, default=4000)
    add("--top", type=int, default=0, help="list this many functions")
    add("--call-graphs", type=Path, metavar="FOLDER", help="write each node's callers and callees there")
    options = parser.parse_args()
    if options.operations < OPERATIONS_MIN:
        parser.error(f"at least {OPERATIONS_MIN} operations are needed")
    if missing := [it for it in (options.binary, "valgrind", "psql", "pgbench") if not shutil.which(it)]:
        parser.error(f"not found: {', '.join(missing)}")
    return options


def main() -> None:
    options = parse()
    with cluster(options.binary, options.port) as nodes:
        total = 0.0
        for role, profile, reads in measure(nodes, options.operations):
            total += report(role, profile, reads, options.top)["instructions"]
            if options.call_graphs:
                options.call_graphs.mkdir(parents=True, exist_ok=True)
                graph = "\n".join(profile.call_graph(reads))
                (options.call_graphs / f"{role}.txt").write_text(graph + "\n")
        print(f"{'all':16}{total:8.0f} instructions", flush=True)


if __name__ == "__main__":
    main()
