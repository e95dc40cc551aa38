#!/usr/bin/env python3
"""Runs unmodified applications, at pinned versions, on distdb and on PostgreSQL.

Each application gets an empty database on each server, runs its migrations, and does some real work. Start distdb with
`--defaults postgres`. Both servers must trust the user `postgres`. The databases are named `unmodified_NAME`, and are
dropped first. Python and npm packages are installed into the user's cache. The last line is `N passed, M failed`.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from packages import APPLICATIONS, CACHE, Application, NotInstalled, install

TESTS = Path(__file__).resolve().parent / "tests"
TIMEOUT_SECONDS = 900
LOG_LINES_SHOWN = 25
RUNS, REFUSED, FAILS = "runs", "refused (0A000)", "FAILS"


def addresses(text: str) -> list[str]:
    for address in text.split(","):
        host, _, port = address.rpartition(":")
        if not host or not port.isdigit():
            raise argparse.ArgumentTypeError(f"{address!r} is not HOST:PORT")
    return text.split(",")


def run(name: str, environment: dict[str, str], nodes: list[str], log: Path) -> str:
    """Runs an application's test in an empty database and an empty folder."""
    database = "unmodified_" + name.replace("-", "_")
    host, _, port = nodes[0].rpartition(":")
    urls = [f"postgresql://postgres@{node}/{database}" for node in nodes]
    environment = environment | {"PGHOST": host, "PGPORT": port, "PGUSER": "postgres", "PGDATABASE": database}
    recreate = ["-c", f"DROP DATABASE IF EXISTS {database}", "-c", f"CREATE DATABASE {database}"]
    commands = [
        ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", "postgres", *recreate],
        [environment["PYTHON"], str(TESTS / f"run_{name.replace('-', '_')}.py"), *urls],
    ]
    with tempfile.TemporaryDirectory() as folder, log.open("w") as output:
        for command in commands:
            process = subprocess.Popen(
                command, cwd=folder, env=environment, stdout=output, stderr=output, start_new_session=True
            )
            try:
                status = process.wait(TIMEOUT_SECONDS)
            except subprocess.TimeoutExpired:
                status = 1
                print(f"no end after {TIMEOUT_SECONDS} seconds", file=output)
            finally:
                # A failed application may have left its workers behind.
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            if status != 0:
                return REFUSED if "SQLSTATE 0A000" in log.read_text(errors="replace") else FAILS
    return RUNS


def check(name: str, application: Application, servers: dict[str, list[str]]) -> list[bool]:
    """Prints a line for each server, and returns whether each outcome is the expected one."""
    try:
        environment = install(name, application)
    except (NotInstalled, OSError, subprocess.CalledProcessError) as error:
        print(f"{name:20}NOT INSTALLED: {error}", flush=True)
        return [False]
    results = []
    for server, nodes in servers.items():
        log = CACHE / f"{name}-{server}.log"
        outcome = run(name, environment, nodes, log)
        is_refused = server == "distdb" and application.lacks != ""
        results.append(outcome == (REFUSED if is_refused else RUNS))
        reason = f", needs {application.lacks}" if is_refused and outcome == REFUSED else ""
        print(f"{name:20}{server:12}{outcome}{reason}", flush=True)
        if not results[-1]:
            lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
            print(*(f"    {line}" for line in [*lines, f"The whole output is in {log}"]), sep="\n", flush=True)
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--distdb", type=addresses, metavar="HOST:PORT[,...]", help="a node, or those of a cluster")
    parser.add_argument("--postgres", type=addresses, metavar="HOST:PORT", help="PostgreSQL 18 with pgvector")
    parser.add_argument("names", nargs="*", help=f"all by default: {', '.join(APPLICATIONS)}")
    options = parser.parse_args()
    servers = {name: nodes for name, nodes in [("PostgreSQL", options.postgres), ("distdb", options.distdb)] if nodes}
    if not servers:
        parser.error("give --distdb, --postgres or both")
    if unknown := [name for name in options.names if name not in APPLICATIONS]:
        parser.error(f"unknown applications: {', '.join(unknown)}")
    CACHE.mkdir(parents=True, exist_ok=True)
    results = [ok for name in options.names or APPLICATIONS for ok in check(name, APPLICATIONS[name], servers)]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
