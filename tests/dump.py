#!/usr/bin/env python3
"""Compares pg_dump and psql's descriptions of distdb with those of PostgreSQL 15.

    tests/dump.py HOST:PORT [--postgres HOST:PORT]

HOST:PORT is a distdb node without passwords. Without --postgres, a PostgreSQL of its own is started in a temporary folder, so
initdb and pg_ctl must be on the PATH. Both get tests/dump/schema.sql. The last line is `N passed, M failed`.
"""

import argparse
import difflib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

FILES = Path(__file__).resolve().parent / "dump"
ORIGINAL, COPY = "dump_original", "dump_copy"
ROLE = "dump_reader"
# Lines that differ from one dump or server to the next.
VOLATILE = re.compile(r"^(\\restrict|\\unrestrict|-- Dumped (from|by)) .*\n", re.MULTILINE)
COPY_BLOCK = re.compile(r"(^COPY .* FROM stdin;\n)((?:.*\n)*?)(\\\.\n)", re.MULTILINE)
# Sizes are estimates in distdb.
SIZE = re.compile(r"\b\d+ (bytes|kB)\b")


class Mismatch(Exception):
    """A tool has failed, or two outputs differ."""


@dataclass
class Server:
    host: str
    port: str

    def run(self, tool: str, database: str, *arguments: str, given: bytes = b"") -> bytes:
        command = [tool, "-h", self.host, "-p", self.port, "-U", "postgres", "-d", database, *arguments]
        environment = os.environ | {"PGTZ": "UTC"}
        done = subprocess.run(command, input=given, capture_output=True, check=False, timeout=600, env=environment)
        if done.returncode != 0:
            raise Mismatch(f"{tool} on port {self.port}: {done.stderr.decode().strip()}")
        return done.stdout

    def psql(self, database: str, script: str) -> str:
        return self.run("psql", database, "-XAq", "-v", "ON_ERROR_STOP=1", given=script.encode()).decode()

    def recreate(self, database: str) -> None:
        self.psql("postgres", f"DROP DATABASE IF EXISTS {database}; CREATE DATABASE {database} LOCALE 'C' TEMPLATE template0")

    def clean(self) -> None:
        self.psql("postgres", f"DROP DATABASE IF EXISTS {ORIGINAL}; DROP DATABASE IF EXISTS {COPY}; DROP ROLE IF EXISTS {ROLE}")

    def dump(self, database: str) -> str:
        """A plain dump with the rows of each table sorted, since a distributed table has no order."""
        text = VOLATILE.sub("", self.run("pg_dump", database).decode())
        return COPY_BLOCK.sub(lambda block: block[1] + "".join(sorted(block[2].splitlines(keepends=True))) + block[3], text)


@contextmanager
def own_postgres() -> Iterator[Server]:
    """A server that listens only on a socket in its temporary folder."""
    with tempfile.TemporaryDirectory(prefix="distdb-dump-") as folder:
        # PostgreSQL refuses to run as root.
        user = "nobody" if os.getuid() == 0 else None
        if user:
            shutil.chown(folder, user)
        run = partial(subprocess.run, user=user, cwd=folder, check=True, stdout=subprocess.DEVNULL)
        run(["initdb", "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync"])
        run(["pg_ctl", "-D", "data", "-l", "log", "-o", f"-k {folder} -p 5432 -h '' -F", "-w", "start"])
        try:
            yield Server(folder, "5432")
        finally:
            run(["pg_ctl", "-D", "data", "-m", "immediate", "-w", "stop"])


def require_equal(expected: str, actual: str) -> None:
    if expected != actual:
        lines = difflib.unified_diff(expected.splitlines(), actual.splitlines(), "PostgreSQL", "distdb", n=1, lineterm="")
        raise Mismatch("\n".join(lines))


def restore_plain(source: Server, target: Server, expected: str) -> None:
    target.recreate(COPY)
    target.psql(COPY, source.dump(ORIGINAL))
    require_equal(expected, target.dump(COPY))


def restore_custom(source: Server, target: Server, expected: str) -> None:
    target.recreate(COPY)
    target.run("pg_restore", COPY, "--exit-on-error", given=source.run("pg_dump", ORIGINAL, "--format=custom"))
    require_equal(expected, target.dump(COPY))


def compare_output(postgres: Server, distdb: Server, command: str) -> None:
    require_equal(*(SIZE.sub("SIZE", server.psql(ORIGINAL, command)) for server in (postgres, distdb)))


def control(distdb: Server, expected: str) -> None:
    """The comparison must notice a small change."""
    distdb.psql(COPY, "ALTER TABLE shop.lines ALTER COLUMN note SET DEFAULT ''")
    try:
        require_equal(expected, distdb.dump(COPY))
    except Mismatch as difference:
        if "note text DEFAULT" in str(difference):
            return
    raise Mismatch("a changed default went unnoticed")


def checks(postgres: Server, distdb: Server) -> Iterator[tuple[str, Callable[[], None]]]:
    for server in (postgres, distdb):
        server.clean()
        server.recreate(ORIGINAL)
        server.psql(ORIGINAL, f"CREATE ROLE {ROLE};\n" + (FILES / "schema.sql").read_text())
    expected = postgres.dump(ORIGINAL)
    # PostgreSQL prints some expressions differently once it has read its own dump.
    postgres.recreate(COPY)
    postgres.psql(COPY, expected)
    restored = postgres.dump(COPY)
    yield "the dumps are equal", lambda: require_equal(expected, distdb.dump(ORIGINAL))
    yield "distdb's dump loads into PostgreSQL", partial(restore_plain, distdb, postgres, restored)
    yield "distdb's archive loads into PostgreSQL", partial(restore_custom, distdb, postgres, restored)
    yield "PostgreSQL's dump loads into distdb", partial(restore_plain, postgres, distdb, restored)
    yield "distdb's archive loads into distdb", partial(restore_custom, distdb, distdb, restored)
    yield "control: a changed default is noticed", partial(control, distdb, restored)
    for command in (FILES / "reflection.sql").read_text().splitlines():
        if not command.startswith("--"):
            yield command[:100], partial(compare_output, postgres, distdb, command)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("address")
    parser.add_argument("--postgres", help="a PostgreSQL 15 with the locale C that trusts the user postgres")
    options = parser.parse_args()
    passed = failed = 0
    with ExitStack() as stack:
        distdb = Server(*options.address.rsplit(":", 1))
        postgres = Server(*options.postgres.rsplit(":", 1)) if options.postgres else stack.enter_context(own_postgres())
        for name, check in checks(postgres, distdb):
            try:
                check()
                passed += 1
            except Mismatch as mismatch:
                failed += 1
                print(f"FAIL {name}\n{mismatch}", flush=True)
        if not failed:
            postgres.clean()
            distdb.clean()
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
