"""TPC-H's 22 queries on distdb, PostgreSQL and DuckDB in turns, with a comparison of their answers and times."""
import math
import re
import statistics
import time
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import psycopg
from servers import Connection

HERE = Path(__file__).resolve().parent
SCHEMA = (HERE / 'schema.sql').read_text()
TABLES = re.findall(r'CREATE TABLE (\w+)', SCHEMA)
# Without it PostgreSQL takes hours for queries 17 and 20.
INDEX = 'CREATE INDEX lineitem_part ON lineitem (l_partkey, l_suppkey)'
# The parameters of the specification's validation run, and the number of rows that it asks for.
PARAMETERS = [
    '90', '15|BRASS|EUROPE', 'BUILDING|1995-03-15', '1993-07-01', 'ASIA|1994-01-01', '1994-01-01|0.06|24', 'FRANCE|GERMANY',
    'BRAZIL|AMERICA|ECONOMY ANODIZED STEEL', 'green', '1993-10-01', 'GERMANY|{fraction:.10f}', 'MAIL|SHIP|1994-01-01',
    'special|requests', '1995-09-01', '1996-01-01', 'Brand#45|MEDIUM POLISHED|49|14|23|45|19|3|36|9', 'Brand#23|MED BOX', '300',
    'Brand#12|Brand#23|Brand#34|1|10|20', 'forest|1994-01-01|CANADA', 'SAUDI ARABIA', '13|31|23|29|30|18|17']
LIMITS = {2: 100, 3: 10, 10: 20, 18: 100, 21: 100}
DUCKDB_VERSION = duckdb.__version__

Rows = list[tuple[Any, ...]]
Engine = Callable[[str], Rows]


def query_text(folder: Path, number: int, scale: float) -> str:
    values = PARAMETERS[number - 1].format(fraction=0.0001 / scale).split('|')
    text = (folder / f'{number}.sql').read_text().replace(':s', '').replace('day (3)', 'day')
    parts = re.sub(r':(\d+)', lambda found: values[int(found[1]) - 1], text).split(';')
    # Query 15 creates a view, which a WITH query replaces.
    if view := re.match(r'(?s)\s*create view (\w+ \(.*?\)) as(.*)', parts[0]):
        return f'with {view[1]} as ({view[2]}) {parts[1]}'
    return parts[0] + (f' limit {LIMITS[number]}' if number in LIMITS else '')


def load(connection: Connection, folder: Path, timeout: int) -> Engine:
    connection.execute(SCHEMA.encode())
    for table in TABLES:
        command = f"COPY {table} FROM STDIN (DELIMITER '|')".encode()
        with connection.cursor().copy(command) as copy, (folder / f'{table}.tbl').open('rb') as file:
            while block := file.read(1 << 20):
                copy.write(block)
    for statement in (INDEX, 'VACUUM ANALYZE', "SET work_mem = '64MB'", f"SET statement_timeout = '{timeout}s'"):
        connection.execute(statement.encode())
    return lambda text: connection.execute(text.encode()).fetchall()


def embedded(folder: Path) -> Engine:
    connection = duckdb.connect()
    connection.execute(SCHEMA)
    for table in TABLES:
        connection.execute(f"COPY {table} FROM '{folder / table}.tbl' (DELIMITER '|', HEADER false)")
    return lambda text: connection.execute(text).fetchall()


def is_close(left: Any, right: Any) -> bool:
    """DuckDB divides decimals as floats."""
    are_numbers = all(isinstance(value, int | float | Decimal) for value in (left, right))
    return math.isclose(left, right, rel_tol=1e-9) if are_numbers else bool(left == right)


def is_same(left: Rows, right: Rows) -> bool:
    return len(left) == len(right) and all(all(map(is_close, one, other)) for one, other in zip(left, right, strict=True))


def measure(engines: dict[str, Engine], text: str, turns: int) -> tuple[dict[str, float], str]:
    """The median time of each engine, and what is wrong with the answers. A query that fails counts as infinitely slow."""
    times: dict[str, list[float]] = {name: [] for name in engines}
    answers, problems = {}, {}
    for _ in range(turns):
        for name, engine in engines.items():
            began = time.perf_counter()
            try:
                if name not in problems:
                    answers[name] = engine(text)
            except psycopg.Error as error:
                problems[name] = f'{name}: {error}'
            times[name].append(math.inf if name in problems else time.perf_counter() - began)
    for name, rows in answers.items():
        if 'PostgreSQL' in answers and not is_same(rows, answers['PostgreSQL']):
            problems[name] = f'{name} has another answer than PostgreSQL'
    return {name: statistics.median(each) for name, each in times.items()}, '; '.join(problems.values())


def compare(engines: dict[str, Engine], texts: list[str], turns: int) -> bool:
    """Prints the times, and says whether all queries finished with the same answers."""
    if is_same([(Decimal('1.01'), 'a')], [(1.0, 'a')]):
        raise RuntimeError('the comparison of answers has missed a difference')
    print('query' + ''.join(f'{name:>12}' for name in engines) + '   (ms)')
    results = []
    for number, text in enumerate(texts, 1):
        times, problem = measure(engines, text, turns)
        results.append((times, problem))
        print(f'{number:5}' + ''.join(f'{1000 * seconds:12.1f}' for seconds in times.values()), problem, flush=True)
    for peer in ('PostgreSQL', 'DuckDB'):
        ratios = [times['distdb'] / times[peer] for times, _ in results if math.isfinite(times[peer])]
        print(f'distdb / {peer}: geometric mean {statistics.geometric_mean(ratios):.2f}, worst {max(ratios):.1f}')
    return not any(problem for _, problem in results)
