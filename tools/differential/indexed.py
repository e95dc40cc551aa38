"""Makes random statements on a table that is large enough for its indexes to be used: unions, lists of rows, NULLs, parameters and lookups."""
import random
from collections.abc import Callable

from queries import Query

ROWS = 1500
# What EXPLAIN shows for the plans that these statements are made for.
PLANS = {'union': r'Append[^|]*\|[^|]*Gather.*IS NOT TRUE', 'alternatives': r'Index Cond: [^|]* OR ', 'NULL': r'Index Cond: [^|]*IS NULL',
         'range lookup': r'Search Cond: [^|]*[<>]', 'array lookup': r'Search Cond: [^|]*ANY',
         'lookup in a union': r'Index Lookup.*Append', 'scan for each row': r'Lateral'}
INDEXES = ['INDEX ON big (a)', 'INDEX ON big (b DESC, a)', 'INDEX ON big (c NULLS FIRST)', 'INDEX ON big (a, b DESC NULLS LAST, c)',
           'UNIQUE INDEX ON big (u)', 'UNIQUE INDEX ON big (u, a)', 'INDEX ON big USING hash (b)', 'INDEX ON big (lower(c), a)',
           'INDEX ON big (b) WHERE a < 20', 'INDEX ON big (d) INCLUDE (a)']
PLACEMENTS = ['', ' PARTITION BY HASH (k)', " PARTITION BY RANGE (k) WITH (bounds = '{5,20,21}')", ' WITH (partitions = 3)']


class Indexed:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)

    def pick(self, *options: str | Callable[[], str]) -> str:
        option = self.random.choice(options)
        return option if isinstance(option, str) else option()

    def several(self, make: Callable[[], str], separator: str) -> str:
        return separator.join(make() for _ in range(self.random.choice([2, 2, 2, 3, 4, 20])))

    def setup(self, declares_partitions: bool) -> list[str]:
        placement = self.pick(*PLACEMENTS)

        def array() -> str:
            return self.pick('NULL', "'{}'", *[lambda: f'ARRAY[{self.several(self.number, ", ")}]::bigint[]'] * 4)

        few = [f'({key}, {self.number()}, {self.number()}, {self.text()}, {array()})' for key in range(self.random.choice([1, 4, 12]))]
        statements = [
            'DROP TABLE IF EXISTS big, few',
            'CREATE TABLE big (k int, id int, a int, b bigint, c text, d numeric, u smallint, n int, PRIMARY KEY (k, id))'
            + (placement if declares_partitions else ''),
            ("INSERT INTO big SELECT g % 150, g / 150, nullif(g * 7 % 151, 9), nullif(g * 13 % 149, 7), "
            "(ARRAY['a', 'A', 'b'])[g % 3 + 1] || nullif(g % 101, 3), nullif(g % 97, 5) / 2.0, CASE WHEN g % 200 > 0 THEN g END, 0 "
            f'FROM generate_series(0, {ROWS - 1}) g'),
            'CREATE TABLE few (id int PRIMARY KEY, x int, y bigint, t text, ids bigint[])', f'INSERT INTO few VALUES {", ".join(few)}']
        statements += [f'CREATE {index}' for index in INDEXES if self.random.random() < 0.7]
        return [*statements, 'ANALYZE few', *(['ANALYZE big'] if self.random.random() < 0.85 else [])]

    def number(self) -> str:
        return self.pick(*[lambda: str(self.random.randint(0, 12))] * 8, '149', 'NULL::int')

    def text(self) -> str:
        return self.pick(*[lambda: f"'{self.pick('a', 'A', 'b')}{self.random.randint(0, 12)}'::text"] * 8, 'NULL::text')

    def value(self, column: str) -> str:
        if column in ('c', 'lower(c)'):
            return self.text()
        return self.pick(*[self.number] * 12, '2.50' if column == 'd' else '5000000000')

    def test(self) -> str:
        column = self.pick('a', 'a', 'b', 'b', 'c', 'u', 'k', 'd', 'lower(c)')
        pair = self.pick('k, id', 'a, b', 'b, a', 'id, k', 'u, a', 'lower(c), a', 'a, n')

        def value() -> str:
            return self.value(column)

        def row() -> str:
            return f'({", ".join(self.value(name) for name in pair.split(", "))})'

        return '(' + self.pick(
            lambda: f'{column} = {value()}', lambda: f'{column} = {value()}', f'{column} IS NULL',
            lambda: f'{column} BETWEEN {value()} AND {value()}', lambda: f'{column} IN ({value()}, {value()})',
            lambda: f'{self.pick("a", "b", "k")} {self.pick("< 3", "<= 1", "> 146", ">= 148")}',
            lambda: f'{column} IS NOT DISTINCT FROM {value()}', lambda: f'({pair}) IN ({self.several(row, ", ")})',
            lambda: f'({pair}) IN (SELECT {"t" if "c" in pair else "y"}, x FROM few)', lambda: f'(b, a) < ({self.pick("1", "2")}, 70)',
            lambda: f"c LIKE '{self.pick('a1', 'A', 'b10')}%'", lambda: f'k = {self.number()} AND id > {self.number()}') + ')'

    def condition(self) -> str:
        def branch() -> str:
            return self.pick(self.test, self.test, self.test, lambda: f'{self.test()} AND id % 2 = 0',
                             lambda: f'({self.test()} OR {self.test()}) AND id < 8')

        def either() -> str:
            return f'({self.several(branch, " OR ")})'

        return self.pick(self.test, either, either, either, lambda: f'{self.test()} AND {either()}', lambda: f'{either()} AND id <> 3')

    def filtered(self) -> Query:
        where = f'FROM big WHERE {self.condition()}'
        order = self.pick('k, id', 'a, k, id', 'b DESC, a, k, id', 'b, a DESC, k DESC, id DESC', 'k DESC, id DESC')
        return self.random.choice([
            Query(f'SELECT {self.pick("*", "a", "k, id", "a, b", "count(*), sum(n)")} {where}'), Query(f'SELECT k, id, n {where} FOR UPDATE'),
            Query(f'SELECT k, id, a, b {where} ORDER BY {order} LIMIT {self.pick("5", "1000")}', is_ordered=True)])

    def change(self) -> Query:
        """An update that moves its rows in the indexes that find them, or a deletion that spares most rows."""
        return Query(self.pick(
            lambda: f'UPDATE big SET n = n + 1, a = b, b = a WHERE {self.condition()} RETURNING k, id, n',
            lambda: f'UPDATE big SET n = n + 1 WHERE {self.condition()} RETURNING k, id, n',
            lambda: f'DELETE FROM big WHERE {self.condition()} AND (k + id) % 11 = 0 RETURNING k, id'))

    def prepared(self) -> Query:
        condition = self.pick('($1 IS NULL OR a = $1) AND ($2 IS NULL OR c = $2)', 'a = coalesce($1, a) AND c LIKE $2', "c LIKE $2 || '%'",
                              'CASE WHEN $1 IS NULL THEN c = $2 ELSE b = $1 END', 'a = $1 OR c = $2', 'a < $1 AND b < 20',
                              '$1 IS NULL AND u < 9 OR (k, id) IN (($1, 1), (2, $1))')
        statement = self.pick(f'SELECT k, id, n FROM big WHERE {condition}', f'UPDATE big SET n = n + 1 WHERE {condition} RETURNING k, id, n')

        def run() -> str:
            return f'EXECUTE q({self.number()}, {self.text()})'

        return Query(f'DEALLOCATE ALL; PREPARE q(int, text) AS {statement}; {run()}; {run()}')

    def joined(self) -> Query:
        column = self.pick('r.k', 'r.a', 'r.b', 'r.u')
        condition = self.pick(
            f'{column} BETWEEN x AND y', f'{column} > x AND {column} < x + 3', f'y > {column}', f'{column} = ANY (ids)', f'{column} = ANY (ids)',
            f'{column} IN (x, y)', f'{column} = y', f'r.k = x AND {column} <= y', 'r.k = x AND r.id = ANY (ids)', 'r.k = x AND r.id = y',
            "r.c >= t AND r.c < t || '5'", 'lower(r.c) = t', f'({column} = x OR r.c = t)')
        condition += self.pick('', '', ' AND r.id <> few.id', ' AND r.id < 7')
        union = ('(SELECT k, id, a, b, c, u FROM big WHERE id < 6 UNION ALL SELECT k, id, b, a, c, u FROM big'
                 + self.pick('', ' UNION ALL SELECT x, id, 1, y, t, NULL FROM few') + ')')
        right, where = self.pick('big', 'big', union) + ' r', self.pick('true', 'true', 'few.id = 0')
        return Query(self.pick(
            f'SELECT few.id, r.k, r.id, r.a FROM few {self.pick("", "LEFT")} JOIN {right} ON {condition} WHERE {where}',
            f'SELECT few.id, r.k, r.id, r.b FROM {right} {self.pick("", "RIGHT")} JOIN few ON {condition} WHERE {where}',
            f'SELECT few.id, o.k, o.id FROM few JOIN {right} ON {condition} JOIN big o ON o.u = r.a WHERE {where}',
            f'SELECT id FROM few WHERE {self.pick("", "NOT")} EXISTS (SELECT FROM {right} WHERE {condition})'))

    def query(self) -> Query:
        makers: list[Callable[[], Query]] = [self.filtered, self.change, self.prepared, self.joined]
        return self.random.choices(makers, weights=[5, 2, 1, 4])[0]()
