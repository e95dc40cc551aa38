#!/usr/bin/env python3
"""Runs statements that exceed the statement memory, each on a fresh node with two cores and 512 MiB.

It checks each result, and prints the server's CPU seconds for the statement and its peak memory (VmHWM), setup included.
Compare two scales to see how the cost grows.
"""

import argparse
import contextlib
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import psycopg
from local_node import conninfo, cpu_seconds, new_node, peak_mib

MEMORY_MIB = 512
PEAK_MIB_MAX = MEMORY_MIB + 64
Connection = psycopg.Connection[tuple[object, ...]]


@dataclass(frozen=True)
class Case:
    """In the SQL, `{n}` stands for the scaled size. The check, or without one the last result, must be true."""

    size: int
    setup: list[str]
    statement: str
    check: str = ""
    size_max: int = sys.maxsize
    notifies: bool = False


def table(name: str, columns: str, values: str) -> list[str]:
    return [
        f"CREATE TABLE {name} (id int PRIMARY KEY, {columns})",
        f"INSERT INTO {name} SELECT g, {values} FROM generate_series(1, {{n}}) g",
    ]


def function(signature: str, body: str) -> str:
    return f"CREATE FUNCTION {signature} LANGUAGE plpgsql AS $$ {body} $$"


def array_case(assignment: str) -> Case:
    body = f"DECLARE a int[]; BEGIN FOR i IN 1..{{n}} LOOP {assignment}; END LOOP; RETURN a[{{n}}]; END"
    return Case(20_000, [function("f() RETURNS int", body)], "SELECT f() = {n}")


def trigger_case(size: int, clause: str, body: str) -> Case:
    trigger = f"CREATE TRIGGER g AFTER UPDATE ON t {clause} EXECUTE FUNCTION f()"
    setup = [*ROWS, function("f() RETURNS trigger", f"BEGIN {body} RETURN NULL; END"), trigger]
    return Case(size, setup, "UPDATE t SET a = id", UPDATED)


ROWS = table("t", "a int, pad text", "0, repeat(md5(g::text), 3)")
JOINED = [*ROWS, *table("s", "a int", "g")]
SHORT_ROWS = table("t", "a int", "g::bigint * 7919 % 1000003")
FAMILY = [*table("p", "a int", "0"), *table("t", "a int REFERENCES p ON DELETE CASCADE", "g")]
INDEX = "CREATE INDEX ON t (a)"
UPDATED = "SELECT count(*) = {n} FROM t WHERE a = id"
EMPTY = "SELECT count(*) = 0 FROM t"
FILL = "INSERT INTO t SELECT g, g FROM generate_series(1, {n}) g"
DEFERRED = "DEFERRABLE INITIALLY DEFERRED"
COUNT_RESULTS = "SELECT count(*) = {n} FROM f()"

CASES = {
    "update-from": Case(1_000_000, JOINED, "UPDATE t SET a = s.a FROM s WHERE s.id = t.id", UPDATED),
    "update-from-no-key": Case(1_000_000, JOINED, "UPDATE t SET a = s.id FROM s WHERE s.a = t.id", UPDATED),
    "merge": Case(
        1_000_000, JOINED, "MERGE INTO t USING s ON s.id = t.id WHEN MATCHED THEN UPDATE SET a = s.a", UPDATED
    ),
    "returning": Case(300_000, ROWS, "UPDATE t SET a = id RETURNING *", UPDATED),
    "row-trigger": trigger_case(150_000, "FOR EACH ROW", ""),
    "transition-table": trigger_case(300_000, "REFERENCING NEW TABLE n", "ASSERT (SELECT count(*) FROM n) = {n};"),
    "cascade": Case(450_000, [*FAMILY, INDEX], "DELETE FROM p", EMPTY),
    "cascade-few": Case(
        50_000, [*FAMILY, INDEX], "DELETE FROM p WHERE id <= 10000", "SELECT count(*) = greatest({n} - 10000, 0) FROM t"
    ),
    "deferred-foreign-key": Case(
        500_000,
        ["CREATE TABLE p (id int PRIMARY KEY)", f"CREATE TABLE t (id int PRIMARY KEY, a int REFERENCES p {DEFERRED})"],
        f"BEGIN; {FILL}; INSERT INTO p SELECT generate_series(1, {{n}}); COMMIT",
        UPDATED,
    ),
    "deferred-unique": Case(100_000, [f"CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE {DEFERRED})"], FILL, UPDATED),
    "function-rows": Case(
        300_000, [*ROWS, function("f() RETURNS SETOF t", "BEGIN RETURN QUERY SELECT * FROM t; END")], COUNT_RESULTS
    ),
    "function-integers": Case(
        2_000_000,
        [function("f() RETURNS SETOF int", "BEGIN FOR i IN 1..{n} LOOP RETURN NEXT i; END LOOP; END")],
        COUNT_RESULTS,
    ),
    "volatile-call": Case(
        60_000,
        [*table("t", "pad text", "repeat(md5(g::text), 32)"), function("f(i int) RETURNS int", "BEGIN RETURN i; END")],
        "SELECT f(id) = id, pad FROM t",
    ),
    "scroll-cursor": Case(
        1_000_000,
        ROWS,
        "BEGIN; DECLARE c SCROLL CURSOR FOR SELECT id = {n}, * FROM t ORDER BY id; MOVE LAST IN c; FETCH RELATIVE 0 IN c",
    ),
    "notifications": Case(
        50_000,
        [],
        "SELECT count(pg_notify('c', lpad(g::text, 200))) = {n} FROM generate_series(1, {n}) g",
        notifies=True,
    ),
    "recursion": Case(
        150,
        ["CREATE FUNCTION f(i int) RETURNS int LANGUAGE sql AS 'SELECT CASE WHEN i = 0 THEN 0 ELSE f(i - 1) + 1 END'"],
        "SELECT f({n}) = {n}",
        # Each call takes two of the 500 levels of nesting.
        size_max=240,
    ),
    "array-assign": array_case("a[i] := i"),
    "array-append": array_case("a := a || i"),
    "insert": Case(500_000, SHORT_ROWS[:1], SHORT_ROWS[1], "SELECT count(*) = {n} FROM t"),
    "create-index": Case(500_000, SHORT_ROWS, INDEX, "SELECT count(*) = ({n} - 1) / 1000003 + 1 FROM t WHERE a = 7919"),
    "delete-indexed": Case(500_000, [*SHORT_ROWS, INDEX], "DELETE FROM t", EMPTY),
}


def connect(port: int) -> Connection:
    return psycopg.connect(conninfo(port), autocommit=True)


def is_true(cursor: psycopg.Cursor[tuple[object, ...]], size: int) -> bool:
    """Whether the last result has one row or `size` rows, each of which begins with true."""
    while cursor.nextset():
        pass
    return cursor.rowcount in (1, size) and all(row[0] is True for row in cursor)


def measure(name: str, options: argparse.Namespace) -> bool:
    case = CASES[name]
    size = max(1, min(round(case.size * options.scale), case.size_max))
    with (
        new_node(options.bin, options.port, MEMORY_MIB) as pid,
        contextlib.closing(connect(options.port)) as connection,
        connect(options.port) as listener,
        ThreadPoolExecutor(1) as pool,
    ):
        for statement in case.setup:
            connection.execute(statement.format(n=size))
        listener.execute("LISTEN c")
        connection.execute(f"SET statement_timeout = '{options.timeout}s'")
        # A listener that reads only after the commit would exceed its queue.
        arriving = listener.notifies(timeout=options.timeout, stop_after=size) if case.notifies else iter(())
        delivered = pool.submit(lambda: sum(1 for _ in arriving))
        before = cpu_seconds(pid)
        try:
            result = connection.execute(case.statement.format(n=size))
            is_delivered = not case.notifies or delivered.result() == size
            seconds = cpu_seconds(pid) - before
            if case.check:
                result = connection.execute(case.check.format(n=size))
            outcome = "ok" if is_delivered and is_true(result, size) else "wrong result"
        except psycopg.Error as error:
            seconds, outcome = cpu_seconds(pid) - before, f"{error.sqlstate} {error.diag.message_primary or error}"
        peak = peak_mib(pid)
    if outcome == "ok" and peak > PEAK_MIB_MAX:
        outcome = "too much memory"
    print(f"{name:22}{size:>12,}{seconds:9.2f} CPU s{peak:6} MiB  {outcome}", flush=True)
    return outcome == "ok"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin", help="the distdb program")
    parser.add_argument("scale", type=float, help="the factor for all sizes, such as 1 or 10")
    parser.add_argument("cases", nargs="*", help=f"all by default: {', '.join(CASES)}")
    parser.add_argument("--port", type=int, default=15800, help="the first of 100 ports")
    parser.add_argument("--timeout", type=int, default=300, help="seconds for each measured statement")
    options = parser.parse_args()
    if unknown := [name for name in options.cases if name not in CASES]:
        parser.error(f"unknown cases: {', '.join(unknown)}")
    if failed := [name for name in options.cases or CASES if not measure(name, options)]:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
