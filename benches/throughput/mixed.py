#!/usr/bin/env python3
"""Runs a mixed load on a single node with four times as much data as memory, and shows whether it stays level.

The clients read, scan and update random accounts, work off a job queue, update and sum hot rows, and count the views of long
documents. One more session idles in a READ COMMITTED transaction. The number of rows stays the same, so memory and disk must
level off. At the end the tables must have exactly the acknowledged changes. It needs pgbench and psql 16 or later.
"""

import argparse
import contextlib
import itertools
import os
import re
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import clients
import lasting
import servers
from peers import ROOT
from servers import Failure, Machine, Server

ROW_BYTES = 512
ROWS_PER_INSERT = 50_000
# It does not compress.
NOISE = " || ".join(f"sha512((id || '.{part}')::bytea)" for part in range(ROW_BYTES // 64))
SCHEMA = [
    "CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL, filler bytea)",
    "CREATE TABLE document (id int PRIMARY KEY, views bigint NOT NULL, body text)",
    "INSERT INTO document SELECT id, 0, repeat(md5(id::text), 3200) FROM generate_series(1, 50) id",
    *lasting.QUEUE.schema,
    *lasting.HOT.schema,
]
ACCOUNT = "\\set id random(1, :rows)\n"
# The weight, the script, and a query for the number of its runs.
SCRIPTS = [
    (50, ACCOUNT + "SELECT * FROM account WHERE id = :id;", None),
    (5, ACCOUNT + "SELECT id, balance FROM account WHERE id >= :id ORDER BY id LIMIT 20;", None),
    (25, ACCOUNT + "UPDATE account SET balance = balance + 1 WHERE id = :id;", "SELECT sum(balance) FROM account"),
    (10, lasting.QUEUE.script.script, None),
    (9, lasting.HOT.script.script, "SELECT sum(n) FROM hot"),
    (1, "\\set id random(1, 50)\nUPDATE document SET views = views + 1 WHERE id = :id;", "SELECT sum(views) FROM document"),
]


@dataclass
class Interval:
    """The runs of each script, and the peaks of memory and disk in MiB."""

    runs: list[int]
    memory: int
    disk: int


def memory_mib(server: Server) -> int:
    return int(Path(f"/proc/{server.pids[0]}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20


def disk_mib(folder: Path) -> int:
    blocks = 0
    for path in folder.rglob("*"):
        # Compaction removes files meanwhile.
        with contextlib.suppress(FileNotFoundError):
            blocks += path.lstat().st_blocks
    return blocks * 512 >> 20


def load(server: Server, rows: int) -> None:
    clients.sql(server, *SCHEMA)
    for first in range(1, rows + 1, ROWS_PER_INSERT):
        last = min(first + ROWS_PER_INSERT - 1, rows)
        clients.sql(server, f"INSERT INTO account SELECT id, 0, {NOISE} FROM generate_series({first}, {last}) id")
        print(f"\rloaded {last:,} of {rows:,} rows", end="\n" if last == rows else "", file=sys.stderr)


def run_interval(server: Server, folder: Path, rows: int, seconds: int) -> Interval:
    # With several threads, pgbench's counts for each script are not exact.
    command = ["pgbench", "-n", "-M", "prepared", "-c", "16", "-j", "1", "-T", str(seconds), "-D", f"rows={rows}"]
    for number, (weight, script, _) in enumerate(SCRIPTS):
        (folder / f"{number}.sql").write_text(f"{script}\n")
        command += ["-f", f"{folder}/{number}.sql@{weight}"]
    process, memory, disk = clients.start([*command, server.conninfo()]), 0, 0
    end = time.monotonic() + seconds
    while process.poll() is None and time.monotonic() < end:
        memory, disk = max(memory, memory_mib(server)), max(disk, disk_mib(folder))
        time.sleep(max(0, min(1, end - time.monotonic())))
    output = clients.finish(process)
    if re.search(r"failed transactions: [1-9]", output):
        raise Failure(f"transactions have failed: {output}")
    return Interval([int(runs) for runs in re.findall(r" - (\d+) transactions", output)], memory, disk)


def wrong_totals(server: Server, intervals: list[Interval]) -> list[str]:
    expected = {query: sum(it.runs[number] for it in intervals) for number, (*_, query) in enumerate(SCRIPTS) if query}
    found = {query: int(clients.finish(clients.start(["psql", "-XAtc", query, server.conninfo()]))) for query in expected}
    return [f"{query} gives {found[query]}, not {runs}" for query, runs in expected.items() if found[query] != runs]


def summarize(intervals: list[Interval], seconds: int) -> None:
    rates = [sum(it.runs) / seconds for it in intervals]
    print(f"\nmean {sum(rates) / len(rates):,.0f}/s; slowest {min(rates):,.0f}/s, in interval {rates.index(min(rates)) + 1}")
    quarters = [intervals[len(intervals) * part // 4 : len(intervals) * (part + 1) // 4] for part in range(4)]
    print("peak memory of each quarter, MiB:", *(max(it.memory for it in quarter) for quarter in quarters))
    print("peak disk of each quarter, MiB:", *(max(it.disk for it in quarter) for quarter in quarters))


def run(server: Server, folder: Path, options: argparse.Namespace) -> None:
    rows, intervals = options.rows or (4 * options.memory_mib << 20) // ROW_BYTES, []
    load(server, rows)
    with subprocess.Popen(["psql", "-Xq", "-o", os.devnull, server.conninfo()], stdin=subprocess.PIPE, text=True) as idle:
        print("BEGIN; SELECT count(*) FROM job;", file=idle.stdin, flush=True)
        print("| Interval | Per second | Memory, MiB | Disk, MiB |\n| --- | --- | --- | --- |")
        for number in range(1, options.intervals + 1):
            intervals.append(last := run_interval(server, folder, rows, options.seconds))
            print(f"| {number} | {sum(last.runs) / options.seconds:,.0f} | {last.memory} | {last.disk} |", flush=True)
    summarize(intervals, options.seconds)
    if wrong := wrong_totals(server, intervals):
        raise Failure("; ".join(wrong))
    clients.sql(server, "UPDATE hot SET n = n - 1 WHERE id = 1")
    if not wrong_totals(server, intervals):
        raise Failure("the check misses a lost update")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--distdb", type=Path, default=ROOT / "target" / "release" / "distdb")
    add("--intervals", type=int, default=60)
    add("--seconds", type=int, default=60, help="of each interval")
    add("--cores", type=int, default=2)
    add("--memory-mib", type=int, default=512)
    add("--rows", type=int, help="instead of four times the memory")
    add("--folder", type=Path, default=Path("/var/tmp"), help="for the data; it should be on a real disk")
    add("--port", type=int, default=15800, help="the first of the ports that the node uses")
    options = parser.parse_args()
    if options.intervals < 4 or options.seconds < 1:
        parser.error("give at least 4 intervals of at least 1 second")
    with tempfile.TemporaryDirectory(prefix="distdb-mixed.", dir=options.folder) as name:
        machine = Machine(Path(name), itertools.count(options.port), options.cores, options.memory_mib)
        try:
            with servers.distdb(machine, "single", "single", options.distdb.resolve(), None) as server:
                run(server, machine.folder, options)
        except Failure as failure:
            sys.exit(f"FAILED: {failure}")


if __name__ == "__main__":
    main()
