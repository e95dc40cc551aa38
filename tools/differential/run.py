#!/usr/bin/env python3
"""Runs seeded random queries on distdb and on PostgreSQL, and reports each difference with its seed.

    tools/differential/run.py 127.0.0.1:5433 127.0.0.1:5432 --queries 20000

Some queries are also checked by ternary logic partitioning: the rows for which a predicate is true, false and NULL must together
be all rows. Both servers get a database `differential`; PostgreSQL needs the C locale. It needs psycopg 3.
The last line is `N passed, M failed`.
"""
import argparse
import sys
from collections import Counter
from typing import Any

import psycopg
from queries import Generator, Query

# How many queries run over one set of tables.
QUERIES_PER_SEED = 250

Connection = psycopg.Connection[Any]
# The rows as the server writes them, or a single row with the error.
Rows = list[tuple[bytes | None, ...]]


def connect(address: str) -> Connection:
    host, _, port = address.rpartition(':')
    options = f'host={host} port={port} user=postgres dbname='
    with psycopg.connect(options + 'postgres', autocommit=True) as server:
        server.execute('DROP DATABASE IF EXISTS differential')
        server.execute('CREATE DATABASE differential')
    connection = psycopg.connect(options + 'differential', autocommit=True)
    connection.execute("SET statement_timeout = '60s'")
    connection.execute('SET jit = off')
    return connection


def rows_of(connection: Connection, text: str) -> Rows:
    result = connection.pgconn.exec_(text.encode())
    if result.status != psycopg.pq.ExecStatus.TUPLES_OK:
        return [(b'error', result.error_message)]
    return [tuple(result.get_value(row, column) for column in range(result.nfields)) for row in range(result.ntuples)]


def describe(expected: Rows, found: Rows) -> str:
    missing, extra = Counter(expected) - Counter(found), Counter(found) - Counter(expected)
    return f'missing {list(missing)[:3]}, extra {list(extra)[:3]}' if missing or extra else ''


def difference(distdb: Connection, postgres: Connection, query: Query) -> str:
    expected, found = rows_of(postgres, query.text), rows_of(distdb, query.text)
    if problem := describe(expected, found):
        return problem
    if query.is_ordered and expected != found:
        return 'the order differs'
    parts = [row for text in query.partitions for row in rows_of(distdb, text)]
    problem = describe(found, parts) if query.partitions else ''
    return problem and f'{problem} in the partitions of {query.partitions[0]}'


def load(connection: Connection, seed: int, is_distdb: bool) -> Generator:
    generator = Generator(seed)
    connection.execute('DROP TABLE IF EXISTS t1, t2, t3, t4')
    for statement in generator.setup(is_distdb):
        connection.execute(statement.encode())
    return generator


def control_fails(distdb: Connection, postgres: Connection) -> bool:
    """Both oracles must notice a wrong answer: one changed row, and partitions that leave out the NULLs."""
    load(postgres, 0, False)
    load(distdb, 0, True)
    distdb.execute('UPDATE t1 SET a = 99 WHERE id = 7')
    incomplete = Query('SELECT id FROM t1', partitions=('SELECT id FROM t1 WHERE NULLIF(id, 3) > 0',))
    return all(difference(distdb, postgres, query) for query in (Query('SELECT a FROM t1'), incomplete))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('distdb', metavar='DISTDB_HOST:PORT')
    parser.add_argument('postgres', metavar='POSTGRES_HOST:PORT')
    parser.add_argument('--queries', type=int, default=1000, help='how many (default 1000)')
    parser.add_argument('--seed', type=int, default=1, help=f'the first seed; each gives {QUERIES_PER_SEED} queries')
    arguments = parser.parse_args()
    distdb, postgres = connect(arguments.distdb), connect(arguments.postgres)
    if not control_fails(distdb, postgres):
        sys.exit('the control was not noticed, so the comparison proves nothing')
    failed = 0
    for done in range(0, arguments.queries, QUERIES_PER_SEED):
        seed = arguments.seed + done // QUERIES_PER_SEED
        load(postgres, seed, False)
        generator = load(distdb, seed, True)
        for _ in range(min(QUERIES_PER_SEED, arguments.queries - done)):
            query = generator.query()
            if problem := difference(distdb, postgres, query):
                failed += 1
                print(f'FAIL seed {seed}: {query.text}\n  {problem}', flush=True)
        if sys.stderr.isatty():
            print(f'\r{done} of {arguments.queries} queries', end='\r', file=sys.stderr)
    print(f'{arguments.queries - failed} passed, {failed} failed')
    return 1 if failed else 0


if __name__ == '__main__':
    sys.exit(main())
