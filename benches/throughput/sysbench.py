"""Runs the standard workloads of sysbench against one server."""

import re
import time
from pathlib import Path

from clients import Sample, busy_cores, finish, sample, sql, start
from servers import Server

# Those that only read come first.
WORKLOADS = ["oltp_point_select", "oltp_read_only", "select_random_points", "oltp_read_write", "oltp_insert"]
TABLES = 4
CLIENTS = 16


def command(workload: str, address: tuple[str, int], rows: int) -> list[str]:
    host, port = address
    server = ["--db-driver=pgsql", f"--pgsql-host={host}", f"--pgsql-port={port}", "--pgsql-user=postgres"]
    tables = ["--pgsql-db=distdb", f"--tables={TABLES}", f"--table-size={rows}"]
    return ["env", "PGSSLMODE=disable", "sysbench", workload, *server, *tables]


def prepare(server: Server, rows: int) -> Sample:
    """Creates, loads and indexes the tables. Those of an earlier turn are dropped before the clock starts."""
    loader = command("oltp_read_write", server.addresses[0], rows)
    finish(start([*loader, "cleanup"]))
    began, before = time.monotonic(), server.cpu_seconds()
    finish(start([*loader, "prepare"]))
    seconds = time.monotonic() - began
    loaded = sample(TABLES * rows / seconds, None, (server.cpu_seconds() - before) / seconds)
    sql(server, *(f"ANALYZE sbtest{number + 1}" for number in range(TABLES)))
    return loaded


def run(workload: str, server: Server, rows: int, seconds: int) -> Sample:
    """Sysbench connects to one host, so each node gets a process with its share of the clients. The p99 is the worst of theirs.

    Sysbench repeats a transaction after a deadlock or a duplicate key, and counts it once.
    """
    processes = []
    for number, address in enumerate(server.addresses):
        threads = len(range(number, CLIENTS, len(server.addresses)))
        # The default seed is the time in seconds, with which all processes would choose the same rows.
        flags = [f"--threads={threads}", f"--time={seconds}", f"--rand-seed={time.monotonic_ns() % 2**31}"]
        script = workload
        if workload == "select_random_points":
            script = str(Path(__file__).with_name("random_points.lua"))
            flags += [f"--clients={CLIENTS}", f"--processes={len(server.addresses)}", f"--process={number}"]
        processes.append(start([*command(script, address, rows), *flags, "--percentile=99", "run"]))
    try:
        cores = busy_cores(server, seconds)
        output = "".join(map(finish, processes))
    finally:
        for process in processes:
            process.kill()
            process.wait()
    rates = re.findall(r"transactions: +\d+ +\(([\d.]+) per sec", output)
    latencies = re.findall(r"99th percentile: +([\d.]+)", output)
    return sample(sum(map(float, rates)), max(map(float, latencies), default=None), cores)
