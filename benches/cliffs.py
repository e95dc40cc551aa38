#!/usr/bin/env python3
"""Measures the server's CPU time for statements that a poor plan makes very slow, beside PostgreSQL's, at two sizes.

    benches/cliffs.py target/dist/distdb /usr/lib/postgresql/18/bin

The larger size is four times the smaller. "Growth" is the factor between their times: 1 for a statement that reads few rows,
and 4 for a linear one. The client pauses between statements, so that both servers sleep. With `--pause 0` the cores of
distdb may poll while they wait for the client, which counts as CPU time.
It starts both servers, fails if an answer differs, and needs psycopg 3.
"""

import argparse
import statistics
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tpch.servers import Connection, Launcher, Server

GROWTH = 4
TURNS = 3
# A turn repeats its statement until the server has used this much CPU time.
TURN_SECONDS = 0.05


@dataclass(frozen=True)
class Case:
    """In the SQL, `{n}` stands for the number of rows, `{m}` for a tenth of it, and `{k}` for a hundredth."""

    statement: str
    parameters: tuple[object, ...] | None = None
    # It runs in a transaction that is rolled back.
    writes: bool = False


def function(signature: str, body: str) -> str:
    return f"CREATE FUNCTION {signature} LANGUAGE plpgsql AS $$ {body} $$"


def loop(name: str, variables: str, step: str, result: str) -> str:
    return function(
        f"{name}(n int) RETURNS bigint",
        f"DECLARE {variables}; BEGIN FOR i IN 1..n LOOP {step}; END LOOP; RETURN {result}; END",
    )


def table(name: str, columns: str, values: str, rows: str, *indexes: str) -> list[str]:
    return [
        f"CREATE TABLE {name} (id int PRIMARY KEY, {columns})",
        f"INSERT INTO {name} SELECT g, {values} FROM generate_series(1, {rows}) g",
        *(f"CREATE INDEX ON {name} {index}" for index in indexes),
    ]


def trigger(name: str, when: str, body: str) -> list[str]:
    return [
        *table(name, "a int, b int", "0, 0", "{k}"),
        function(f"{name}_row() RETURNS trigger", f"BEGIN {body}; RETURN NEW; END"),
        f"CREATE TRIGGER g {when} UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION {name}_row()",
    ]


DOCUMENT = "jsonb_build_object('k', g, 'kind', g % 3), ARRAY[g, -(g % 7)], 'item ' || md5(g::text) || ' word' || g"
SEARCHED = ["doc", "tags", "body gin_trgm_ops", "to_tsvector('english', body)"]
SETUP = [
    *table(
        "t",
        "a int, b int, c int, s text",
        "g / 5, g::bigint * 7919 % {n}, CASE WHEN g > 5 THEN g END, 'v' || g",
        "{n}",
        *["(a)", "(b)", "(c)", "(s)"],
    ),
    "CREATE TABLE pair (a int, b int, PRIMARY KEY (a, b))",
    "INSERT INTO pair SELECT g / 5, g % 5 FROM generate_series(1, {m}) g",
    *table("few", "ids int[]", "ARRAY[g, 2 * g, 3 * g]", "50"),
    *table("named", 'name text COLLATE "en-x-icu"', "md5(g::text)", "{m}", "(name)"),
    *table("docs", "doc jsonb, tags int[], body text", DOCUMENT, "{m}", *(f"USING gin ({it})" for it in SEARCHED)),
    *table("wide", "doc jsonb", "(SELECT jsonb_object_agg('k' || i, i + g) FROM generate_series(1, 60) i)", "{k}"),
    *table("parent", "a int", "g", "{m}"),
    *table("child", "p int REFERENCES parent ON DELETE CASCADE, a int, b int, c int, d int, e int", "g / 5 + 1" + ", g" * 5,
           "{m}", *(f"({column})" for column in "pabcde")),
    "CREATE TABLE log (id int PRIMARY KEY)",
    *trigger("stamped", "BEFORE", "NEW.b := NEW.a + 1"),
    *trigger("audited", "AFTER", "INSERT INTO log VALUES (NEW.id)"),
    "CREATE FUNCTION listed() RETURNS TABLE (id int, a int) STABLE LANGUAGE sql AS 'SELECT id, a FROM t'",
    loop("caught", "c int := 0",
         "BEGIN INSERT INTO log VALUES (i / 2); EXCEPTION WHEN unique_violation THEN c := c + 1; END", "c"),
    loop("assigned", "a int[]", "a[i] := i", "a[n]"),
    loop("appended", "a int[]", "a := array_append(a, i)", "a[n]"),
    loop("elements", "j jsonb := (SELECT jsonb_agg(g) FROM generate_series(0, n) g); s bigint := 0",
         "s := s + (j -> i)::int", "s"),
    loop("summed", "s bigint := 0", "s := s + i % 7", "s"),
    loop("inserted", "s int := 0", "INSERT INTO log VALUES (i)", "s"),
    "VACUUM ANALYZE",
]  # fmt: skip
NEXT_JOB = "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
CHAIN = "SELECT 1 UNION ALL SELECT t.id + 1 FROM r JOIN t ON t.id = r.id WHERE r.id < {k}"
CASES = {
    "by-key": Case("SELECT a FROM t WHERE id = 5"),
    "queue": Case(NEXT_JOB),
    "queue-update": Case(f"UPDATE t SET c = 0 WHERE id = ({NEXT_JOB}) RETURNING id", writes=True),
    "or": Case("SELECT id FROM t WHERE a = 5 OR b = 9"),
    "or-update": Case("UPDATE t SET c = 0 WHERE a = 5 OR b = 9 RETURNING id", writes=True),
    "row-list": Case("SELECT * FROM pair WHERE (a, b) IN ((1, 2), (30, 4))"),
    "is-null": Case("SELECT id FROM t WHERE c IS NULL"),
    "optional-parameter": Case("SELECT id FROM t WHERE %s::int IS NULL OR a = %s", (5, 5)),
    "like-parameter": Case("SELECT id FROM t WHERE s LIKE %s", ("v999_",)),
    "incremental-sort": Case("SELECT id FROM t ORDER BY a, b LIMIT 10"),
    "first-groups": Case("SELECT a, sum(b) FROM t GROUP BY a ORDER BY a LIMIT 10"),
    "row-number": Case("SELECT id, row_number() OVER (ORDER BY id) FROM t LIMIT 10"),
    "range-join": Case("SELECT sum(t.a) FROM few JOIN t ON t.id BETWEEN few.id * 10 AND few.id * 10 + 3"),
    "any-join": Case("SELECT t.a FROM few JOIN t ON t.id = ANY (few.ids) WHERE few.id = 7"),
    "union-join": Case(
        "SELECT u.a FROM few JOIN (SELECT id, a FROM t UNION ALL SELECT id, a FROM parent) u "
        "ON u.id = few.ids[2] WHERE few.id = 7"
    ),
    "table-function": Case("SELECT a FROM listed() WHERE id = 5"),
    "collated-order": Case("SELECT name FROM named ORDER BY name LIMIT 10"),
    "gin-jsonb": Case("SELECT id FROM docs WHERE doc @> jsonb_build_object('k', 77)"),
    "gin-array": Case("SELECT id FROM docs WHERE tags @> ARRAY[77]"),
    "gin-trigrams": Case("SELECT id FROM docs WHERE body LIKE '%c4ca4238a0%'"),
    "gin-text": Case("SELECT id FROM docs WHERE to_tsvector('english', body) @@ to_tsquery('english', 'word77')"),
    "contains": Case("SELECT id FROM wide WHERE doc @> jsonb_build_object('k30', 37)"),
    "exceptions": Case("SELECT caught({k})", writes=True),
    "array-assign": Case("SELECT assigned({k})"),
    "array-append": Case("SELECT appended({k})"),
    "json-elements": Case("SELECT elements({k})"),
    "recursion": Case(f"WITH RECURSIVE r (id) AS ({CHAIN}) SELECT count(*) FROM r"),
    "before-trigger": Case("UPDATE stamped SET a = id", writes=True),
    "audit-trigger": Case("UPDATE audited SET a = id", writes=True),
    "loop-arithmetic": Case("SELECT summed({m})"),
    "loop-insert": Case("SELECT inserted({k})", writes=True),
    "cascade": Case("DELETE FROM parent WHERE id <= {k} / 10", writes=True),
    "add-foreign-key": Case("ALTER TABLE child ADD FOREIGN KEY (a) REFERENCES parent", writes=True),
}


def scaled(text: str, rows: int) -> bytes:
    return text.format(n=rows, m=rows // 10, k=rows // 100).encode()


def load(connection: Connection, rows: int) -> None:
    connection.execute("CREATE EXTENSION IF NOT EXISTS pg_trgm SCHEMA public")
    # The CPU time of PostgreSQL's workers would not be counted.
    connection.execute("SET max_parallel_workers_per_gather = 0")
    connection.execute(scaled("CREATE SCHEMA rows_{n}; SET search_path = rows_{n}, public", rows))
    for statement in SETUP:
        connection.execute(scaled(statement, rows))


def wait(seconds: float) -> None:
    if seconds:
        time.sleep(seconds)


def answer(connection: Connection, case: Case, text: bytes, pause: float = 0) -> object:
    if case.writes:
        wait(pause)
        connection.execute("BEGIN")
    wait(pause)
    cursor = connection.execute(text, case.parameters, prepare=True)
    result = sorted(cursor.fetchall()) if cursor.description else cursor.rowcount
    if case.writes:
        wait(pause)
        # The driver would drop its prepared statements if it saw the ROLLBACK.
        connection.pgconn.exec_(b"ROLLBACK")
    return result


def cpu_per_run(server: Server, connection: Connection, case: Case, text: bytes, pause: float) -> float:
    before, runs, used = server.cpu_seconds(connection), 0, 0.0
    while used < TURN_SECONDS:
        for _ in range(max(1, runs)):
            answer(connection, case, text, pause)
            runs += 1
        used = server.cpu_seconds(connection) - before
    return used / runs


def measure(servers: list[Server], names: list[str], rows: int, pause: float) -> dict[str, list[float]]:
    """The median CPU seconds of each case on each server, which take turns."""
    print(f"loading {rows:,} rows…", file=sys.stderr)
    with servers[0].connect() as first, servers[1].connect() as second:
        sessions, times = list(zip(servers, [first, second], strict=True)), {}
        for _, connection in sessions:
            load(connection, rows)
            connection.prepare_threshold = 0
        for name in names:
            case, text = CASES[name], scaled(CASES[name].statement, rows)
            if (own := answer(first, case, text)) != (other := answer(second, case, text)):
                sys.exit(f"{name}: distdb answers {own}, and PostgreSQL {other}")
            turns = [[cpu_per_run(*session, case, text, pause) for session in sessions] for _ in range(TURNS)]
            times[name] = [statistics.median(each) for each in zip(*turns, strict=True)]
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("distdb", type=Path, help="the distdb program")
    parser.add_argument("postgres", type=Path, help="the folder of PostgreSQL's initdb and postgres")
    parser.add_argument("cases", nargs="*", help=f"all by default: {', '.join(CASES)}")
    parser.add_argument("--rows", type=int, default=1_000_000, help="of the largest table (default 1000000)")
    parser.add_argument("--memory", type=int, default=2048, help="MiB for each server (default 2048)")
    parser.add_argument("--port", type=int, default=15900, help="the first of 100 ports (default 15900)")
    parser.add_argument("--pause", type=float, default=0.5, help="milliseconds between statements (default 0.5)")
    options = parser.parse_args()
    if unknown := [name for name in options.cases if name not in CASES]:
        parser.error(f"unknown cases: {', '.join(unknown)}")
    names = options.cases or list(CASES)
    launcher = Launcher(options.distdb.resolve(), options.postgres.resolve(), options.port, options.memory)
    with launcher.single() as distdb, launcher.postgresql() as postgres:
        sizes = options.rows // GROWTH, options.rows
        small, large = (measure([distdb, postgres], names, rows, options.pause / 1000) for rows in sizes)
    print(f"{'CPU ms':20}{'distdb':>10}{'growth':>8}{'PostgreSQL':>12}{'growth':>8}{'ratio':>8}")
    for name in names:
        (own, other), (own_before, other_before) = large[name], small[name]
        shown = f"{1000 * own:10.3f}{own / own_before:8.1f}{1000 * other:12.3f}{other / other_before:8.1f}"
        print(f"{name:20}{shown}{own / other:8.1f}")


if __name__ == "__main__":
    main()
