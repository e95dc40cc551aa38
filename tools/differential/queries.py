"""Makes random tables and queries from a seed. No query can fail, and each has one right answer."""
import random
from collections.abc import Callable
from dataclasses import dataclass

import first_rows

# Column names by the kind of value they hold. Every table has all of them.
COLUMNS = {'int': ['id', 'a', 'b'], 'text': ['c'], 'numeric': ['d'], 'bool': ['e'], 'date': ['f']}
KINDS = ['int', 'int', 'int', 'text', 'numeric', 'date']
TABLE_ROWS = {'t1': 40, 't2': 25, 't3': 8, 't4': 0}
COMPARISONS = ['=', '=', '<>', '<', '<=', '>', '>=']

# The aliases of the tables that an expression may use.
Scope = list[str]


@dataclass
class Query:
    text: str
    is_ordered: bool = False
    # Queries whose rows together must be those of `text`: the ternary logic partitions of a predicate.
    partitions: tuple[str, ...] = ()


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.aliases = 0

    def pick(self, *options: str | Callable[[], str]) -> str:
        option = self.random.choice(options)
        return option if isinstance(option, str) else option()

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def literal(self, kind: str) -> str:
        number = self.random.randint(-3, 12)
        if self.chance(0.1):
            return f'NULL::{kind}'
        return {
            'int': f'({number})',
            'text': "'" + self.pick('', 'a', 'ab', 'B', 'ba', 'a%', 'é') + "'::text",
            'numeric': f'({number}.{self.pick("0", "5", "25")})',
            'bool': self.pick('true', 'false'),
            'date': f"(DATE '2024-02-27' + {number})",
        }[kind]

    def setup(self, declares_partitions: bool) -> list[str]:
        """Each table is partitioned by hash or by range in distdb, and gets some indexes."""
        statements = []
        for table, count in TABLE_ROWS.items():
            placement = self.pick('', ' PARTITION BY RANGE (id) WITH (bounds = \'{5,20}\')', ' WITH (partitions = 3)')
            columns = 'id int PRIMARY KEY, a int, b bigint, c text, d numeric(8,2), e bool, f date'
            statements.append(f'CREATE TABLE {table} ({columns}){placement if declares_partitions else ""}')
            kinds = ['int', 'int', 'text', 'numeric', 'bool', 'date']
            rows = [f'({", ".join([str(key)] + [self.literal(kind) for kind in kinds])})' for key in range(count)]
            statements += [f'INSERT INTO {table} VALUES {", ".join(rows)}'] if rows else []
            indexes = ['(a)', '(b, a DESC)', '(c)', '(f, id)', '(a) WHERE e', '((a + b))', '(d) INCLUDE (c)']
            statements += [f'CREATE INDEX ON {table} {index}' for index in indexes if self.chance(0.35)]
            statements += [f'ANALYZE {table}'] if self.chance(0.6) else []
        placement = self.pick('', " PARTITION BY RANGE (id) WITH (bounds = '{5,20,700}')")
        return statements + first_rows.setup(self.random, placement if declares_partitions else '')

    def column(self, kind: str, scope: Scope) -> str:
        return f'{self.random.choice(scope)}.{self.random.choice(COLUMNS[kind])}'

    def value(self, kind: str, scope: Scope, depth: int) -> str:
        if depth <= 0 or self.chance(0.5):
            return self.column(kind, scope) if self.chance(0.75) else self.literal(kind)

        def part(of: str = kind) -> str:
            return self.value(of, scope, depth - 1)

        own: dict[str, list[Callable[[], str]]] = {
            'int': [lambda: f'({part()} {self.pick("+", "-", "*")} {part()})', lambda: f'abs({part()})',
                    lambda: f'({part()} {self.pick("/", "%")} NULLIF({part()}, 0))', lambda: f'length({part("text")})'],
            'text': [lambda: f'({part()} || {part()})', lambda: f'upper({part()})', lambda: f'({part("int")})::text'],
            'numeric': [lambda: f'({part()} {self.pick("+", "*")} {part("int")})', lambda: f'round({part()}, 1)'],
            'date': [lambda: f'({part()} + ({part("int")})::int)'],
        }
        return self.pick(
            *own[kind], lambda: f'coalesce({part()}, {part()})', lambda: self.scalar_subquery(kind, scope, depth - 1),
            lambda: f'CASE WHEN {self.predicate(scope, depth - 1)} THEN {part()} ELSE {part()} END')

    def table(self) -> tuple[str, str]:
        self.aliases += 1
        return f'{self.pick("t1", "t1", "t2", "t2", "t3", "t3", "t4")} r{self.aliases}', f'r{self.aliases}'

    def correlated(self, scope: Scope, depth: int) -> tuple[str, str]:
        """The FROM and WHERE of a subquery, and the alias of its table."""
        table, alias = self.table()
        conditions = [self.equality(alias, scope)] if self.chance(0.7) else []
        conditions += [self.predicate([*scope, alias], depth)] if self.chance(0.5) else []
        return f'FROM {table} WHERE {" AND ".join(conditions) or "true"}', alias

    def equality(self, alias: str, scope: Scope) -> str:
        kind = self.random.choice(KINDS)
        return f'{self.column(kind, [alias])} = {self.column(kind, scope)}'

    def scalar_subquery(self, kind: str, scope: Scope, depth: int) -> str:
        source, alias = self.correlated(scope, depth)
        column = self.column(kind, [alias])
        functions = ['min', 'max', 'count'] if kind == 'int' else ['min', 'max']
        return self.pick(f'(SELECT {self.pick(*functions)}({column}) {source})',
                         f'(SELECT {column} {source} ORDER BY {alias}.id DESC LIMIT 1)')

    def subquery_test(self, kind: str, scope: Scope, depth: int) -> str:
        source, alias = self.correlated(scope, depth)
        operator = self.pick('IN', 'NOT IN', '< ANY', '>= ALL')
        return self.pick(f'{self.pick("", "NOT ")}EXISTS (SELECT {source})',
                         f'{self.column(kind, scope)} {operator} (SELECT {self.column(kind, [alias])} {source})')

    def predicate(self, scope: Scope, depth: int) -> str:
        kind, comparison = self.random.choice(KINDS), self.random.choice(COMPARISONS)

        def value(of: str = kind) -> str:
            return self.value(of, scope, depth - 1)

        def inner() -> str:
            return self.predicate(scope, depth - 1)

        def common_factor() -> str:
            shared = inner()
            return f'{shared} AND {inner()} OR {shared} AND {inner()}'

        alias = self.random.choice(scope)
        simple: list[Callable[[], str]] = [
            lambda: f'{value()} {comparison} {value()}',
            lambda: f'{self.column(kind, scope)} {comparison} {self.literal(kind)}',
            lambda: f'{value()} IS {self.pick("", "NOT ")}{self.pick("NULL", lambda: "DISTINCT FROM " + value())}',
            lambda: f'{value()} {self.pick("", "NOT ")}IN ({self.literal(kind)}, {self.literal(kind)}, {value()})',
            lambda: f'{value()} BETWEEN {value()} AND {value()}',
            lambda: f'({alias}.b, {alias}.a) {comparison} ({self.literal("int")}, {value("int")})',
            lambda: f"{value('text')} LIKE '{self.pick('a%', '%a', '_')}'",
            lambda: self.column('bool', scope),
        ]
        nested: list[Callable[[], str]] = [
            lambda: f'{inner()} AND {inner()}', lambda: f'{inner()} OR {inner()}', lambda: f'NOT {inner()}', common_factor,
            lambda: self.subquery_test(kind, scope, depth - 1), lambda: self.subquery_test(kind, scope, depth - 1)]
        return f'({self.pick(*simple, *(nested if depth > 0 else []))})'

    def relation(self, scope: Scope) -> tuple[str, str]:
        """A table, or a subquery with the same columns, which is lateral if there is a scope."""
        table, alias = self.table()
        if self.chance(0.75):
            return table, alias
        where = self.equality(alias, scope) if scope else self.predicate([alias], 1)
        query = self.pick(
            f'SELECT * FROM {table} WHERE {where}',
            f'SELECT * FROM {table} WHERE {where} ORDER BY id DESC LIMIT 3',
            f'SELECT DISTINCT ON (a) * FROM {table} WHERE {where} ORDER BY a, id',
            f'SELECT count(*)::int AS id, a, max(b) AS b, min(c) AS c, sum(d) AS d, bool_or(e) AS e, max(f) AS f '
            f'FROM {table} WHERE {where} GROUP BY a')
        return f'{"LATERAL " if scope else ""}({query}) {alias}', alias

    def source(self) -> tuple[str, Scope]:
        text, first = self.relation([])
        scope = [first]
        for _ in range(self.random.choice([0, 0, 1, 1, 2])):
            kind = self.pick('JOIN', 'JOIN', 'LEFT JOIN', 'LEFT JOIN', 'RIGHT JOIN', 'FULL JOIN')
            relation, alias = self.relation(scope if kind in ('JOIN', 'LEFT JOIN') and self.chance(0.5) else [])
            condition = self.equality(alias, scope)
            scope = [*scope, alias]
            # PostgreSQL runs a full join only by equalities that it can keep.
            if kind != 'FULL JOIN' and self.chance(0.4):
                condition += f' {self.pick("AND", "AND", "OR")} {self.predicate(scope, 1)}'
            text += f' {kind} {relation} ON {condition}'
        return text, scope

    def outputs(self, kinds: list[str], scope: Scope, depth: int) -> str:
        # Equal numerics may differ in scale, and then it is open which one DISTINCT or GROUP BY shows.
        return ', '.join(f'({self.value(kind, scope, depth)})::{"numeric(20,2)" if kind == "numeric" else kind}' for kind in kinds)

    def aggregate(self, scope: Scope) -> str:
        number, text = self.column('int', scope), self.column('text', scope)
        call = self.pick('count(*)', f'count(DISTINCT {number})', f'sum({number})', f'avg({number})', f'min({text})',
                         f'sum({self.column("numeric", scope)})', f'bool_and({self.column("bool", scope)})',
                         f"string_agg({text}, ',' ORDER BY {text})", f'percentile_disc(0.5) WITHIN GROUP (ORDER BY {number})')
        return call + (f' FILTER (WHERE {self.predicate(scope, 0)})' if self.chance(0.2) else '')

    def grouped(self) -> Query:
        source, scope = self.source()
        keys = ', '.join(sorted({self.column(self.random.choice(KINDS), scope) for _ in range(2)}))
        grouping = self.pick(keys, keys, f'ROLLUP ({keys})', f'CUBE ({keys})')
        having = f' HAVING count(*) {self.pick(*COMPARISONS)} 2' if self.chance(0.3) else ''
        rest = f'{self.aggregate(scope)}, {self.aggregate(scope)} FROM {source} WHERE {self.predicate(scope, 1)}'
        return Query(self.pick(f'SELECT {keys}, GROUPING({keys}), {rest} GROUP BY {grouping}{having}', f'SELECT {rest}'))

    def windowed(self) -> Query:
        table, alias = self.table()
        number, key = self.column('int', [alias]), self.column('int', [alias]) + self.pick('', ' DESC', ' NULLS FIRST')
        start = self.pick('UNBOUNDED PRECEDING', '2 PRECEDING', 'CURRENT ROW')
        end = self.pick('CURRENT ROW', '1 FOLLOWING', 'UNBOUNDED FOLLOWING')
        frame = f'BETWEEN {start} AND {end} EXCLUDE {self.pick("NO OTHERS", "CURRENT ROW", "GROUP", "TIES")}'
        partition = self.pick('', f'PARTITION BY {self.column(self.random.choice(KINDS), [alias])}')
        by_peers = self.pick('rank()', 'dense_rank()', 'cume_dist()', f'sum({number})', f'max({number})', 'count(*)')
        by_rows = self.pick('row_number()', 'ntile(3)', f'lag({number}, 2)', f'last_value({number})', f'avg({number})',
                            f'nth_value({number}, 2)', f'array_agg({number})')
        return Query(f'SELECT id, {by_peers} OVER ({partition} ORDER BY {key} {self.pick("RANGE", "GROUPS")} {frame}), '
                     f'{by_rows} OVER ({partition} ORDER BY {key}, id ROWS {frame}) FROM {table} '
                     f'WHERE {self.predicate([alias], 1)}')

    def select(self, kinds: list[str]) -> str:
        source, scope = self.source()
        return f'SELECT {self.pick("", "", "DISTINCT ")}{self.outputs(kinds, scope, 2)} FROM {source} WHERE {self.predicate(scope, 2)}'

    def partitioned(self, kinds: list[str]) -> Query:
        source, scope = self.source()
        whole, test = f'SELECT {self.outputs(kinds, scope, 1)} FROM {source}', self.predicate(scope, 2)
        return Query(whole, partitions=tuple(f'{whole} WHERE {part}' for part in (test, f'NOT {test}', f'{test} IS NULL')))

    def recursive(self) -> Query:
        table, alias = self.table()
        return Query(f'WITH RECURSIVE walk (node, depth) AS (SELECT id, 0 FROM {table} WHERE {self.predicate([alias], 1)} '
                     f'{self.pick("UNION", "UNION ALL")} SELECT t1.a, depth + 1 FROM walk JOIN t1 ON t1.id = node WHERE depth < 3) '
                     'SELECT x.node, y.depth, count(*) FROM walk x JOIN walk y USING (node) GROUP BY 1, 2')

    def query(self) -> Query:
        self.aliases = 0
        kinds = [self.random.choice(KINDS) for _ in range(self.random.randint(1, 3))]
        order = ', '.join(f'{number + 1}{self.pick("", " DESC", " NULLS FIRST")}' for number in range(len(kinds)))
        operator = self.pick('UNION', 'INTERSECT', 'EXCEPT') + self.pick('', ' ALL')
        if self.chance(0.15):
            return Query(first_rows.query(self.random), is_ordered=True)
        makers: list[Callable[[], Query]] = [
            lambda: Query(self.select(kinds)),
            lambda: Query(f'{self.select(kinds)} ORDER BY {order} LIMIT 5 OFFSET {self.pick("0", "2")}', is_ordered=True),
            lambda: Query(f'({self.select(kinds)}) {operator} ({self.select(kinds)})'),
            lambda: self.partitioned(kinds), self.grouped, self.windowed, self.recursive]
        return self.random.choices(makers, weights=[5, 4, 2, 4, 4, 2, 1])[0]()
