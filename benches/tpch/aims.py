"""Short queries by CPU time, a large join on one node and on two, and point reads beside a long query."""
import random
import statistics
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

import psycopg
from servers import Connection, Launcher, Server

# Ten posts for each user. The order of `created` is not that of `id`.
SHORT_TABLES = """
DROP TABLE IF EXISTS posts, users;
CREATE TABLE users (id int PRIMARY KEY, name text NOT NULL);
CREATE TABLE posts (id int PRIMARY KEY, author int NOT NULL, created int NOT NULL, title text NOT NULL);
INSERT INTO users SELECT g, 'user ' || g FROM generate_series(0, {rows} / 10 - 1) g;
INSERT INTO posts SELECT g, g % ({rows} / 10), g::bigint * 7919 % {rows} / 4, 'post ' || g FROM generate_series(0, {rows} - 1) g;
CREATE INDEX ON posts (created, id);
VACUUM ANALYZE users;
VACUUM ANALYZE posts"""
# Each with its parameters for a number below that of the posts.
SHORT_QUERIES: dict[str, tuple[str, Callable[[int], tuple[int, ...]]]] = {
    'one row joined by key': ('SELECT p.title, u.name FROM posts p JOIN users u ON u.id = p.author WHERE p.id = %s', lambda n: (n,)),
    'join, ORDER BY, LIMIT 20': (
        'SELECT p.title, u.name FROM posts p JOIN users u ON u.id = p.author ORDER BY p.created DESC, p.id DESC LIMIT 20', lambda _: ()),
    'keyset paging': (
        'SELECT id, title FROM posts WHERE (created, id) > (%s::int, %s::int) ORDER BY created, id LIMIT 20', lambda n: (n // 5, n)),
}
# Neither table is partitioned by the join key, and neither is small.
JOIN_TABLES = """
CREATE TABLE l (id int PRIMARY KEY, k int, v int);
CREATE TABLE r (id int PRIMARY KEY, k int, v int)"""
JOIN_FILL = 'INSERT INTO {table} SELECT g, g::bigint * {factor} % {rows}, g % 100 FROM generate_series({first}, {last}) g'
JOIN_QUERY = b'SELECT count(*), sum(l.v + r.v) FROM l JOIN r ON l.k = r.k'
FILL_ROWS = 50_000


def run_all(connection: Connection, script: str) -> None:
    for statement in script.split(';'):
        connection.execute(statement.encode())


def short_queries(servers: dict[str, Server], rows: int, runs: int) -> bool:
    """Prints the servers' CPU time for each prepared query, at two sizes. Says whether their answers were the same."""
    print(f"\n{'µs of CPU time':<26}{'posts':>9}" + ''.join(f'{name:>12}' for name in servers) + f"{'ratio':>8}")
    are_same = True
    with ExitStack() as stack:
        sessions = [(server, stack.enter_context(server.connect())) for server in servers.values()]
        for size in (rows, 10 * rows):
            for _, connection in sessions:
                connection.prepare_threshold = 0
                run_all(connection, SHORT_TABLES.format(rows=size))
            for title, (text, parameters) in SHORT_QUERIES.items():
                values = [parameters(number) for number in random.Random(size).choices(range(size), k=runs)]
                answers = [[each.execute(text.encode(), own).fetchall() for own in values] for _, each in sessions]
                is_same = all(answers[0]) and all(own == answers[0] for own in answers)
                turns = [[cpu_per_run(server, connection, text, values) for server, connection in sessions] for _ in range(3)]
                times = [statistics.median(each) for each in zip(*turns, strict=True)]
                shown = ''.join(f'{1e6 * seconds:12.1f}' for seconds in times)
                print(f'{title:<26}{size:9}{shown}{times[0] / times[1]:8.2f}', '' if is_same else 'the answers differ', flush=True)
                are_same &= is_same
    return are_same


def cpu_per_run(server: Server, connection: Connection, text: str, values: list[tuple[int, ...]]) -> float:
    before = server.cpu_seconds(connection)
    for own in values:
        connection.execute(text.encode(), own).fetchall()
    return (server.cpu_seconds(connection) - before) / len(values)


def large_join(launcher: Launcher, rows: int, turns: int) -> bool:
    """Prints the time of a join on a cluster of one node and on one of two. Says whether both had the right answer."""
    expected = (rows, 2 * sum(number % 100 for number in range(rows)))
    times, is_right = [], True
    for nodes in (1, 2):
        with launcher.cluster(nodes) as server, server.connect() as connection:
            print(f'loading {nodes} node(s)…', file=sys.stderr)
            run_all(connection, JOIN_TABLES)
            # Both factors are prime, so each table has every key once.
            for table, factor in (('l', 7919), ('r', 104729)):
                for first in range(0, rows, FILL_ROWS):
                    last = min(first + FILL_ROWS, rows) - 1
                    run_all(connection, JOIN_FILL.format(table=table, factor=factor, rows=rows, first=first, last=last))
            run_all(connection, "VACUUM ANALYZE l; VACUUM ANALYZE r; SET work_mem = '64MB'")
            each = []
            for _ in range(1 + turns):
                began = time.perf_counter()
                is_right &= connection.execute(JOIN_QUERY).fetchone() == expected
                each.append(time.perf_counter() - began)
            times.append(statistics.median(each[1:]))
    print(f'\njoin of {rows} rows with as many: {1000 * times[0]:.0f} ms on one node, {1000 * times[1]:.0f} ms on two,',
          f'{times[0] / times[1]:.2f} times as fast' + ('' if is_right else '; an answer is wrong'), flush=True)
    return is_right


def reads_beside(server: Server, texts: list[str], seconds: float) -> None:
    """Prints the latency of reads by key, alone and while another session runs the TPC-H queries over and over."""
    with server.connect() as reader, server.connect() as analyst:
        reader.prepare_threshold = 0
        keys = [key for key, in reader.execute('SELECT o_orderkey FROM orders')]
        analyst.execute("SET work_mem = '64MB'")
        is_done, failures = threading.Event(), []

        def analyze() -> None:
            try:
                while not is_done.is_set():
                    for text in texts:
                        if not is_done.is_set():
                            analyst.execute(text.encode())
            except psycopg.Error as error:
                failures.append(error)

        print()
        read_keys(reader, keys, seconds / 4, 'alone')
        thread = threading.Thread(target=analyze)
        thread.start()
        try:
            read_keys(reader, keys, seconds, 'beside TPC-H')
        finally:
            is_done.set()
            thread.join()
        if failures:
            raise failures[0]


def read_keys(connection: Connection, keys: list[int], seconds: float, title: str) -> None:
    """One read at a time, a millisecond apart."""
    latencies, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        key, began = random.choice(keys), time.perf_counter()
        connection.execute('SELECT o_totalprice FROM orders WHERE o_orderkey = %s::bigint', (key,)).fetchall()
        latencies.append(1000 * (time.perf_counter() - began))
        time.sleep(0.001)
    cuts = statistics.quantiles(latencies, n=100, method='inclusive')
    print(f'point reads {title}: p50 {cuts[49]:.2f} ms, p99 {cuts[98]:.2f} ms, most {max(latencies):.1f} ms, {len(latencies)} reads', flush=True)
