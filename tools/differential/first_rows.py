"""Random queries for the first rows of a table that is large enough for plans which stop reading early."""
import random
from collections.abc import Callable

ROWS = 1500


def setup(dice: random.Random, placement: str) -> list[str]:
    """`a` has a few rows for each value, but for one frequent value and NULL."""
    indexes = ['(a DESC, b)', '(c)', '(b, c)', '(a) WHERE b > 2', '((a + b))']
    return [
        f'CREATE TABLE long (id int PRIMARY KEY, a int, b int, c text){placement}',
        (f"INSERT INTO long SELECT g, CASE WHEN g % 13 = 0 THEN {dice.randint(0, 5)} WHEN g % 97 > 0 THEN g * 7 % 400 END, "
        f"nullif(g * 11 % 7, 0), 'c' || g * 3 % 500 FROM generate_series(1, {ROWS}) g"),
        'CREATE INDEX ON long (a)',
        *(f'CREATE INDEX ON long {index}' for index in indexes if dice.random() < 0.3),
        'ANALYZE long',
        ('CREATE OR REPLACE FUNCTION above(low int) RETURNS TABLE (id int, a int, b int, c text) LANGUAGE sql STABLE '
        "AS 'SELECT * FROM long WHERE id > low'"),
    ]


def query(dice: random.Random) -> str:
    """Its order is total, or rows that are tied are equal."""
    def direction() -> str:
        return dice.choice(['', '', ' DESC', ' NULLS FIRST'])

    first = dice.choice(['a', 'a', 'a', 'c', 'id', 'a + b'])
    lead, limit = first + direction(), f'LIMIT {dice.choice([1, 3, 10, 40])} OFFSET {dice.choice([0, 0, 2, 25])}'
    order = f'{lead}, b{direction()}, id'
    where = dice.choice(['true', 'true', 'b > 2', 'a > 100', 'id % 50 <> 0', 'abs(id % 200) < 2 OR b > 9',
                         'NOT EXISTS (SELECT FROM long other WHERE other.id = r.a AND other.b = 1)'])
    table = f'long r WHERE ({where})'
    source = dice.choice([table, table, f'above({dice.randint(0, 30)}) r WHERE ({where})'])

    def grouped() -> str:
        call = dice.choice(['count(*)', 'sum(id)', 'count(DISTINCT b)', "string_agg(c, '' ORDER BY id)"])
        having = dice.choice(['', '', 'HAVING count(*) > 1', 'HAVING min(id) % 40 = 0'])
        return f'SELECT {first}, id % 2, {call} FROM {source} GROUP BY 1, 2 {having} ORDER BY {lead}, {dice.choice(["", "3, "])}2 {limit}'

    def windowed() -> str:
        end = dice.choice(['CURRENT ROW', '1 PRECEDING', '3 FOLLOWING', 'UNBOUNDED FOLLOWING'])
        frame = f'BETWEEN {dice.choice(["UNBOUNDED", "2"])} PRECEDING AND {end} EXCLUDE {dice.choice(["NO OTHERS", "GROUP", "TIES"])}'
        by_rows = dice.choice(['row_number()', 'lag(id)', 'lead(id, b)', 'lag(id, -9)', 'ntile(700)', 'sum(id)', 'last_value(id)'])
        by_peers = dice.choice(['rank()', 'sum(id)', 'count(*)', 'percent_rank()'])
        window = dice.choice([f'{by_rows} OVER (ORDER BY {order} ROWS {frame})', f'{by_peers} OVER (ORDER BY {lead} GROUPS {frame})',
                              f'{by_rows} OVER (PARTITION BY {first} ORDER BY id ROWS {frame})'])
        return f'SELECT id, {window} FROM {source} ORDER BY {order} {limit}'

    makers: list[Callable[[], str]] = [
        grouped, windowed, windowed,
        lambda: f'SELECT id, c FROM {source} ORDER BY {order} {limit}',
        lambda: f'SELECT id FROM {table} ORDER BY {order} {limit} FOR UPDATE {dice.choice(["", "SKIP LOCKED"])}',
        lambda: f'SELECT DISTINCT {first}, b FROM {source} ORDER BY {lead}, b {limit}',
        lambda: f'SELECT DISTINCT ON ({first}) id FROM {source} ORDER BY {order} {limit}',
        lambda: f'SELECT r.a, sum(o.b) FROM long r {dice.choice(["", "LEFT"])} JOIN long o ON o.id = r.id + r.b '
                f'GROUP BY r.a ORDER BY r.a{direction()} {limit}',
        lambda: f'SELECT id FROM (SELECT id, row_number() OVER (ORDER BY {order}) AS n FROM {source}) s WHERE n <= 12 ORDER BY n',
        lambda: f'WITH RECURSIVE walk (node, next) AS (SELECT id, a FROM long WHERE id <= {dice.choice([1, 3, 50])} UNION '
                f'SELECT r.id, r.a FROM walk, long r WHERE r.id = next AND ({where})) SELECT node FROM walk ORDER BY node',
    ]
    return dice.choice(makers)()
