"""Compares the answers to random queries with PostgreSQL's, and with their own ternary logic partitions."""
import re
import sys
import time
from collections import Counter
from typing import Any

import psycopg
from indexed import PLANS, Indexed
from queries import Generator, Query

# How many queries run over one set of tables.
QUERIES_PER_SEED = 250
# One in so many is on the large table.
INDEXED_PERIOD = 4

Connection = psycopg.Connection[Any]
# The rows as the server writes them, or a single row with the error.
Rows = list[tuple[bytes | None, ...]]


def connect(options: str) -> Connection:
    connection = psycopg.connect(options, autocommit=True)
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


def load(connection: Connection, seed: int, declares_partitions: bool) -> Generator:
    generator = Generator(seed)
    connection.execute('DROP TABLE IF EXISTS long, t1, t2, t3, t4')
    for statement in generator.setup(declares_partitions):
        connection.execute(statement.encode())
    return generator


def load_indexed(connection: Connection, seed: int, declares_partitions: bool) -> Indexed:
    indexed = Indexed(seed)
    for statement in indexed.setup(declares_partitions):
        connection.execute(statement.encode())
    return indexed


def unreached_plans(distdb: Connection) -> set[str]:
    """The kinds of plans that the statements on the large table are made for, and that a sample of them does not get."""
    indexed, missing = load_indexed(distdb, 0, True), set(PLANS)
    for _ in range(QUERIES_PER_SEED):
        if (text := indexed.query().text).startswith('SELECT') and missing:
            plan = '|'.join((row[0] or b'').decode() for row in rows_of(distdb, f'EXPLAIN {text}'))
            missing = {name for name in missing if not re.search(PLANS[name], plan)}
    return missing


def control_fails(distdb: Connection, postgres: Connection) -> bool:
    """Both oracles must notice a wrong answer: one changed row, and partitions that leave out the NULLs."""
    load(postgres, 0, False)
    load(distdb, 0, True)
    distdb.execute('UPDATE t1 SET a = 99 WHERE id = 7')
    incomplete = Query('SELECT id FROM t1', partitions=('SELECT id FROM t1 WHERE NULLIF(id, 3) > 0',))
    return all(difference(distdb, postgres, query) for query in (Query('SELECT a FROM t1'), incomplete))


def check_queries(distdb: Connection, postgres: Connection, first_seed: int, count: int, pause: float) -> tuple[int, int]:
    """Returns how many queries have passed and failed. With a `pause`, distdb chooses the partitions during it."""
    if not control_fails(distdb, postgres):
        sys.exit('the control was not noticed, so the comparison proves nothing')
    if missing := unreached_plans(distdb):
        sys.exit(f'no query gets these plans, so the comparison says nothing of them: {sorted(missing)}')
    failed = 0
    for done in range(0, count, QUERIES_PER_SEED):
        seed = first_seed + done // QUERIES_PER_SEED
        load(postgres, seed, False)
        generator = load(distdb, seed, declares_partitions=not pause)
        load_indexed(postgres, seed, False)
        indexed = load_indexed(distdb, seed, declares_partitions=not pause)
        time.sleep(pause)
        for number in range(min(QUERIES_PER_SEED, count - done)):
            query = generator.query() if number % INDEXED_PERIOD else indexed.query()
            if problem := difference(distdb, postgres, query):
                failed += 1
                print(f'FAIL seed {seed}: {query.text}\n  {problem}', flush=True)
        if sys.stderr.isatty():
            print(f'\r{done} of {count} queries', end='\r', file=sys.stderr)
    return count - failed, failed
