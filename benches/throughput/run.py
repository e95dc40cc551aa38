#!/usr/bin/env python3
"""Measures distdb beside PostgreSQL, RocksDB, etcd and Valkey, and prints rates, p99, CPU time and ratios.

The servers of a row take turns, so that a machine whose speed drifts is fair to all. Servers and clients share the same
cores. The floor is a server with canned replies, which shows the limit that pgbench and the kernel set. The rows, beside
PostgreSQL unless noted, which for three nodes has two streaming standbys and waits for one:

  load       pgbench -i, in rows
  read       a point read by 16 clients; all pgbench rows use prepared statements over TCP
  pipeline   point reads, 32 to a pipeline
  ordered    WHERE aid >= $1 ORDER BY aid LIMIT 20
  join       one row joined to one row by key
  index      5 rows by a secondary index
  insert     a durable INSERT by 64 clients
  tpcb       pgbench's TPC-B-like transaction
  beside     one client scans 5 rows by key while four insert distant keys into the same table
  queue      8 clients each add a job, and take the oldest with SKIP LOCKED
  snapshot   the same while a REPEATABLE READ transaction keeps all deleted jobs
  hot        8 clients each update one of 100 rows, and sum them all
  log        INSERTs of 10 rows by 8 clients into a table with a serial key and two indexes
  tpcc       TPC-C without think times, all transactions; the consistency conditions are checked after the last turn
  sysbench   its load and five of its workloads by 16 clients, in transactions
  large      point reads, ordered reads and TPC-B on four times as much data as memory, on a single node
  sustained  INSERTs of 100 rows by four clients for ten minutes, with the slowest second, on a single node
  tail       the p99.9 of 2,000 point reads a second beside 40,000 inserted rows a second, on a single node
  library    Node::get, Node::get_many and Node::scan from application threads, and shard-local calls on one core, beside RocksDB
  etcd       durable writes by the driver on three nodes, beside three members of etcd
  valkey     reads and durable writes by the driver on a single node, 128 in flight, beside Valkey

It needs `cargo build --release --workspace`, a C compiler, sysbench, and micromamba or conda to install the pinned peers
from conda-forge.
"""

import argparse
import contextlib
import dataclasses
import itertools
import json
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import clients
import lasting
import peers
import report
import servers
import sysbench
from clients import Pgbench, Sample
from peers import ROOT
from servers import Failure, Machine, Server
from statements import BY_INDEX, JOIN, ORDERED, READ, SCHEMA

SHORT_SCAN = Pgbench("\\set a random(1, 19995)\nSELECT * FROM scanned WHERE id >= :a AND id < :a + 5;\n", 1, logged=1)
DISTANT_INSERT = Pgbench("\\set id random(100000, 9000000000000000000)\nINSERT INTO scanned VALUES (:id, 'new');\n", 4)
HUNDRED_ROWS = ", ".join(f"(:id::bigint + {n}, '{n:x>100}')" for n in range(100))
SUSTAINED_TABLE = "CREATE TABLE sustained (id bigint PRIMARY KEY, value text NOT NULL)"
SUSTAINED = Pgbench(f"\\set id random(1, 9000000000000000000)\nINSERT INTO sustained VALUES {HUNDRED_ROWS};\n", 4, 100, 1)
# The rows of one unit of pgbench's scale, without indexes and compression.
SCALE_MIB = 10
# Those that only read come first.
SCRIPTS = {
    "read": ("Point read", Pgbench(READ)),
    "pipeline": ("Point reads, 32 to a pipeline", Pgbench(f"\\startpipeline\n{READ * 32}\\endpipeline\n", 16, 32, 1)),
    "ordered": ("Ordered read of 20 rows", Pgbench(ORDERED, logged=0.25)),
    "join": ("Join by key", Pgbench(JOIN, logged=0.25)),
    "index": ("5 rows by index", Pgbench(BY_INDEX, logged=0.25)),
    "insert": ("Durable INSERT", Pgbench((ROOT / "benches" / "insert.sql").read_text(), 64, logged=0.25)),
    "tpcb": ("TPC-B-like", Pgbench(None, logged=1)),
}
SINGLE_ROWS = ["large", "sustained", "tail"]
SQL_ROWS = ["load", *SCRIPTS, "beside", *lasting.LOADS, "tpcc", "sysbench", *SINGLE_ROWS]
ROWS = [*SQL_ROWS, "library", "etcd", "valkey"]
KEYS = 20_000
# A turn begins when the servers together use less than this part of a core, or after --settle.
QUIET_CORES = 0.2
# A cluster places its `auto` tables every 10 seconds, so they have settled after a longer time without a job.
PLACED_SECONDS, PLACEMENT_SECONDS_MAX = 12, 900


class Run:
    def __init__(self, options: argparse.Namespace, machine: Machine) -> None:
        self.options, self.machine = options, machine
        self.results: dict[str, dict[str, list[Sample]]] = {}
        self.has_failed = False
        # The servers that are up.
        self.servers: list[Server] = []

    @contextlib.contextmanager
    def start(self, peer: contextlib.AbstractContextManager[Server], shapes: list[str]) -> Iterator[None]:
        """Starts a peer, and distdb in these shapes."""
        with contextlib.ExitStack() as stack:
            self.servers = [stack.enter_context(peer)]
            machine = dataclasses.replace(self.machine, folder=self.machine.new_folder(f"by {self.servers[0].name}"))
            binaries = {"": self.options.distdb, report.BEFORE: self.options.before}
            for shape, (suffix, binary) in itertools.product(shapes, binaries.items()):
                if binary:
                    defaults = (suffix and self.options.before_defaults) or self.options.defaults
                    node = servers.distdb(machine, shape + suffix, shape, binary, defaults)
                    self.servers.append(stack.enter_context(node))
            yield

    def settle(self) -> None:
        """Waits for the compactions and checkpoints that the last turn has left."""
        deadline, step = time.monotonic() + self.options.settle, 0.15
        while time.monotonic() < deadline:
            before = sum(server.cpu_seconds() for server in self.servers)
            time.sleep(step)
            if sum(server.cpu_seconds() for server in self.servers) - before < QUIET_CORES * step:
                return

    def wait_for_placement(self) -> None:
        """The moves after a load pause between their steps, so `settle` would miss them."""
        if "scalable" not in (self.options.defaults, self.options.before_defaults):
            return
        clusters = [server for server in self.servers if server.name.startswith(tuple(servers.SHAPES))]
        began = last_job = time.monotonic()
        while time.monotonic() < last_job + PLACED_SECONDS:
            if last_job > began + PLACEMENT_SECONDS_MAX:
                raise Failure("the placement does not settle; see system.jobs")
            time.sleep(0.5)
            if any(map(clients.has_jobs, clusters)):
                last_job = time.monotonic()

    def fail(self, what: str, failure: Failure) -> None:
        print(f"FAILED: {what}: {failure}", file=sys.stderr, flush=True)
        self.has_failed = True

    def each(self, what: str, action: Callable[[Server], object]) -> None:
        """Prepares every server, outside the measurement."""
        for server in self.servers:
            try:
                action(server)
            except Failure as failure:
                self.fail(f"{what}, {server.name}", failure)

    def measure(self, title: str, turn: Callable[[Server, int], Sample]) -> None:
        """Every other round goes backwards, so that no server always follows the same one."""
        results: dict[str, list[Sample]] = {server.name: [] for server in self.servers}
        for number in range(self.options.turns):
            for server in self.servers[:: -1 if number % 2 else 1]:
                if len(results[server.name]) < number:
                    continue
                self.settle()
                try:
                    results[server.name].append(turn(server, number))
                except Failure as failure:
                    self.fail(f"{title}, {server.name}", failure)
                    results[server.name].clear()
        self.record(title, results)

    def record(self, title: str, results: dict[str, list[Sample]]) -> None:
        self.results[title] = results
        print(report.lines(title, results), flush=True)
        if self.options.json:
            self.options.json.write_text(json.dumps(self.results, default=dataclasses.asdict, indent=1))

    def pgbench(self, title: str, script: Pgbench, scale: int) -> None:
        self.measure(title, lambda server, _: script.run(server, scale, self.options.seconds))

    def sysbench(self, workload: str) -> None:
        rows, seconds = self.options.table_size, self.options.seconds
        self.measure(f"`{workload}`", lambda server, _: sysbench.run(workload, server, rows, seconds))

    def loadtest(self, server: Server, *arguments: str) -> Sample:
        return clients.loadtest(self.options.loadtest, server, list(arguments), self.options.seconds)

    def sql_rows(self, rows: list[str]) -> None:
        scale = self.options.scale
        scripts = {row: script for row, script in SCRIPTS.items() if row in rows}
        if "load" in rows:
            self.measure("`pgbench -i`, rows", lambda server, _: clients.initialize(server, scale))
        elif scripts:
            self.each("pgbench -i", lambda server: clients.initialize(server, scale))
        if scripts:
            table = "CREATE TABLE bench_insert (id bigint PRIMARY KEY, value text NOT NULL)"
            self.each("CREATE TABLE", lambda server: clients.sql(server, table, *SCHEMA))
            self.wait_for_placement()
            self.each("warming up", lambda server: SCRIPTS["pipeline"][1].run(server, scale, 1))
            with servers.floor(self.machine) as floor:
                self.servers.insert(1, floor)
                for title, script in scripts.values():
                    self.pgbench(title, script, scale)
                self.servers.remove(floor)
        if "beside" in rows:
            self.scans_beside_writers()
        for load in (load for row, load in lasting.LOADS.items() if row in rows):
            self.lasting_load(load)
        if "tpcc" in rows:
            self.measure("TPC-C, transactions", self.tpcc)
        if "sysbench" in rows:
            self.measure("`sysbench prepare`, rows", lambda it, _: sysbench.prepare(it, self.options.table_size))
            self.wait_for_placement()
            for workload in sysbench.WORKLOADS:
                self.sysbench(workload)
        self.servers = [it for it in self.servers if it.name == "PostgreSQL" or it.name.startswith("single")]
        if "large" in rows:
            self.larger_than_memory()
        if "sustained" in rows:
            self.sustained_writes()
        if "tail" in rows:
            self.reads_beside_ingest()

    def lasting_load(self, load: lasting.Load) -> None:
        self.each("CREATE TABLE", lambda server: clients.sql(server, *load.schema))

        def turn(server: Server, _: int) -> Sample:
            with clients.open_snapshot(server, load.report) if load.report else contextlib.nullcontext():
                return load.script.run(server, 1, self.options.seconds)

        self.measure(load.title, turn)

    def reads_beside_ingest(self) -> None:
        reads, ingest = lasting.PACED_READS, dataclasses.replace(SUSTAINED, rate=400)
        self.each("CREATE TABLE", lambda server: clients.sql(server, SUSTAINED_TABLE, *reads.schema))
        self.measure(reads.title, lambda it, _: reads.script.run_beside(ingest, it, 1, self.options.tail_seconds))

    def scans_beside_writers(self) -> None:
        table = "CREATE TABLE scanned (id bigint PRIMARY KEY, value text)"
        rows = "INSERT INTO scanned SELECT n, 'old' FROM generate_series(1, 20000) n"
        self.each("CREATE TABLE", lambda server: clients.sql(server, table, rows, "ANALYZE scanned"))
        seconds = self.options.seconds
        self.measure("Short scans beside writers", lambda it, _: SHORT_SCAN.run_beside(DISTANT_INSERT, it, 1, seconds))

    def larger_than_memory(self) -> None:
        """PostgreSQL also has the page cache, which distdb bypasses."""
        scale = 4 * self.options.memory_mib // SCALE_MIB
        self.each("pgbench -i", lambda server: clients.initialize(server, scale))
        self.wait_for_placement()
        self.each("warming up", lambda server: SCRIPTS["pipeline"][1].run(server, scale, self.options.seconds))
        for title, script in (SCRIPTS[row] for row in ("read", "ordered", "tpcb")):
            self.pgbench(f"{title}, scale {scale}", script, scale)

    def sustained_writes(self) -> None:
        """Each server has one long turn."""
        whole: dict[str, list[Sample]] = {server.name: [] for server in self.servers}
        slowest, seconds = dict(whole), self.options.sustained_seconds

        def turn(server: Server) -> None:
            clients.sql(server, SUSTAINED_TABLE)
            self.settle()
            samples = SUSTAINED.run_with_slowest_second(server, 1, seconds)
            whole[server.name], slowest[server.name] = ([sample] for sample in samples)
            clients.sql(server, "DROP TABLE sustained")

        self.each("sustained writes", turn)
        self.record(f"INSERTs of 100 rows for {seconds} s, rows", whole)
        self.record("Their slowest second", slowest)

    def tpcc(self, server: Server, turn: int) -> Sample:
        flags = ["--warehouses", str(self.options.warehouses), "--shrink", str(self.options.shrink), "--keep"]
        flags += ["--max-tries", "1000", "--seed", str(turn + 1), *(["--reuse"] if turn else [])]
        flags += ["--no-verify"] if turn < self.options.turns - 1 else []
        return self.loadtest(server, "tpcc", *server.sql_urls(), *flags)

    def library(self) -> None:
        options = self.options
        binary = options.compare or peers.build_compare(options.peers)
        flags = ["--records", str(options.records), "--seconds", str(options.seconds), "--turns", str(options.turns)]
        tests = {
            "library": {"read-random": "`Node::get`", "read-100": "`Node::get_many` of 100, keys"},
            "ordered": {"scan-100": "`Node::scan` of 100 keys"},
            "distdb": {
                "read-random": "Shard-local cached reads, one core",
                "ycsb-a": "Shard-local YCSB A, one core",
                "sync-1": "Shard-local synced writes from one writer, one core",
                "sync-64": "Shard-local synced writes from 64 writers, one core",
            },
        }
        for engine, titles in tests.items():
            named = ["--engines", f"rocksdb,{engine}", "--workloads", ",".join(titles)]
            named += ["--cores", "1" if engine == "distdb" else str(options.cores)]
            turns = clients.compare(binary, self.machine.folder, [*named, *flags])
            for workload, title in titles.items():
                self.record(title, {"RocksDB": turns[workload, "rocksdb"], engine: turns[workload, engine]})

    def etcd(self) -> None:
        def turn(server: Server, _: int) -> Sample:
            workload = ["insert"] if server.name == "etcd" else ["kv-put", "--rows", str(KEYS)]
            return self.loadtest(server, *workload, *server.key_value_urls, "--clients", "64")

        with self.start(servers.etcd(self.machine), ["three"]):
            self.measure("Durable writes by the driver, 64 in flight", turn)

    def valkey(self) -> None:
        def turn(server: Server, test: str, workload: str) -> Sample:
            if server.name == "Valkey":
                return clients.valkey_benchmark(server, test, KEYS, self.options.seconds)
            return self.loadtest(server, workload, *server.key_value_urls, "--rows", str(KEYS), "--clients", "128")

        with self.start(servers.valkey(self.machine), ["single"]):
            # The writes leave Valkey the keys that are read.
            self.measure("Durable writes by the driver, 128 in flight", lambda it, _: turn(it, "set", "kv-put"))
            self.measure("Reads by the driver, 128 in flight", lambda it, _: turn(it, "get", "kv-get"))

    def postgres(self) -> None:
        with self.start(servers.postgres(self.machine), self.options.shapes), contextlib.ExitStack() as stack:
            if "three" in self.options.shapes:
                self.servers.insert(1, stack.enter_context(servers.postgres(self.machine, report.REPLICATED, 2)))
            self.sql_rows(self.options.only)

    def all(self) -> None:
        print(report.HEAD, flush=True)
        parts = [(SQL_ROWS, self.postgres), (["library"], self.library), (["etcd"], self.etcd)]
        for rows, part in [*parts, (["valkey"], self.valkey)]:
            try:
                if set(rows) & set(self.options.only):
                    part()
            except Failure as failure:
                self.fail(part.__name__, failure)


def positive(text: str) -> int:
    if not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError("give a whole number of at least 1")
    return int(text)


def absolute(text: str) -> Path:
    return Path(text).resolve()


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, release = parser.add_argument, ROOT / "target" / "release"
    add("--only", nargs="+", choices=ROWS, default=ROWS, metavar="ROW")
    shapes = list(servers.SHAPES)
    add("--shapes", nargs="+", choices=shapes, default=shapes, help="a single node, a cluster of one, three nodes")
    add("--turns", type=positive, default=5)
    add("--seconds", type=positive, default=5, help="of each turn")
    add("--sustained-seconds", type=positive, default=600, help="of each server in the row sustained")
    add("--tail-seconds", type=positive, default=30, help="of each turn in the row tail")
    add("--settle", type=float, default=10, help="the most seconds that a turn waits for the servers to be idle")
    add("--scale", type=positive, default=10, help="of pgbench")
    add("--warehouses", type=positive, default=4, help="of TPC-C")
    add("--shrink", type=positive, default=1, help="divides TPC-C's items, customers and orders")
    add("--table-size", type=positive, default=100_000, help="the rows in each of sysbench's four tables")
    add("--records", type=positive, default=1_000_000, help="of the library rows")
    add("--cores", type=positive, default=2, help="that everything shares")
    add("--memory-mib", type=positive, default=1024, help="of each node, and PostgreSQL's shared_buffers")
    add("--distdb", type=absolute, default=release / "distdb")
    add("--before", type=absolute, help="another distdb binary, which takes turns too (not in the library rows)")
    add("--defaults", default="scalable", help="that flag of distdb")
    add("--before-defaults", help="another one for the binary of --before")
    add("--loadtest", type=absolute, default=release / "loadtest")
    add("--compare", type=absolute, help="tools/compare with RocksDB; by default it is built")
    add("--peers", type=absolute, default=ROOT / "target" / "peers", help="where the peers are, or are installed")
    add("--folder", type=absolute, default=Path("/var/tmp"), help="for the data; it should be on a real disk")
    add("--port", type=positive, default=15700, help="the first of the ports that the servers use")
    add("--json", type=absolute, help="a file for every turn's figures")
    add("--keep", action="store_true", help="keep data and logs")
    options = parser.parse_args()
    loadtest = options.loadtest if {"tpcc", "etcd", "valkey"} & set(options.only) else None
    for binary in filter(None, [options.distdb, options.before, options.compare, loadtest]):
        if not os.access(binary, os.X_OK):
            parser.error(f"{binary} is no program; build it with: cargo build --release --workspace")
    if "sysbench" in options.only and not shutil.which("sysbench"):
        parser.error("sysbench was not found; install that package, or leave the row out with --only")
    if options.cores > len(os.sched_getaffinity(0)):
        parser.error(f"--cores: this machine has {len(os.sched_getaffinity(0))}")
    if set(SINGLE_ROWS) & set(options.only) and "single" not in options.shapes:
        parser.error("the rows large, sustained and tail need the shape single; leave them out with --only")
    return options


def main() -> None:
    options = parse()
    peers.install(options.peers, peers.VERSIONS)
    os.environ["PATH"] = f"{options.peers / 'bin'}{os.pathsep}{os.environ['PATH']}"
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[: options.cores])
    versions = ", ".join(f"{name} {version}" for name, version in peers.VERSIONS.items())
    print(f"{options.cores} cores, {options.turns} turns of {options.seconds} s, scale {options.scale}; {versions}\n")
    folder = Path(tempfile.mkdtemp(prefix="distdb-throughput.", dir=options.folder))
    folder.chmod(0o755)
    run = Run(options, Machine(folder, itertools.count(options.port), options.cores, options.memory_mib))
    try:
        run.all()
    finally:
        if options.keep:
            print(f"kept: {folder}", file=sys.stderr)
        else:
            shutil.rmtree(folder)
    sys.exit(1 if run.has_failed else 0)


if __name__ == "__main__":
    main()
