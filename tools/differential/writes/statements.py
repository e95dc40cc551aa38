"""Makes random statements for a schema.

A statement changes id or u of one row only, since a unique key is checked row by row. One that changes several rows calls
only routines that read or change the row at hand, or whose effects commute.
"""
from collections.abc import Callable

from .schema import KEYS, Dice, Schema, Table


class Statements:
    def __init__(self, dice: Dice, schema: Schema) -> None:
        self.dice, self.schema = dice, schema
        self.focus, self.hot_key = schema.tables[0], 1
        self.usual_write: Callable[[Table], str] = self.insert
        self.is_concurrent = False

    def begin_round(self, is_concurrent: bool) -> None:
        """Many statements of a round share a table, a key and a form, so that they meet."""
        self.focus, self.hot_key = self.dice.choice(self.schema.tables), self.dice.randint(1, 3)
        self.usual_write, self.is_concurrent = self.any_write(), is_concurrent

    def one_of(self, *options: tuple[int, Callable[[], str]]) -> str:
        return self.dice.choices([make for _, make in options], [weight for weight, _ in options])[0]()

    def table(self) -> Table:
        return self.focus if self.dice.chance(0.8) else self.dice.choice(self.schema.tables)

    def target(self, table: Table) -> str:
        return self.dice.choices(['', 'low_', 'via_'], [14, 1, 1])[0] + table.name

    def key(self) -> int:
        return self.hot_key if self.dice.chance(0.7 if self.is_concurrent else 0.4) else self.dice.randint(1, KEYS)

    def new_key(self) -> int:
        return self.key() if self.dice.chance(0.3) else self.dice.randint(KEYS, 30)

    def small(self) -> int:
        return self.hot_key if self.dice.chance(0.3) else self.dice.randint(0, 4)

    def several(self) -> str:
        return self.dice.pick(f'a {self.dice.pick("=", "<", ">=")} {self.small()}', f'id IN ({self.key()}, {self.key()})',
                              f'id BETWEEN {self.key()} AND {KEYS}', f'r = {self.key()}', f'b < {self.key()}5')

    def value(self, table: Table) -> str:
        """An expression without columns, for a statement that changes one row."""
        other, key = self.table().name, self.key()
        return self.one_of(
            (12, lambda: str(self.small())), (1, lambda: 'NULL::int'), (2, lambda: f'(SELECT a FROM {other} WHERE id = {key})'),
            (2, lambda: f'{self.dice.pick("get", "stable", "sum")}_{other}({key}) % 5'), (1, lambda: f'tally({self.small()})'),
            (1, lambda: f'next_{table.name}(1) % 5'), (2, self.sometimes_needed))

    def sometimes_needed(self) -> str:
        """A subquery with an effect, which the data may or may not call for."""
        effect = f'(SELECT {self.dice.pick("note", "note", "tally", "refuse")}({self.small()}))'
        row = f'FROM {self.table().name} WHERE id = {self.key()}'
        return self.dice.pick(effect, f'coalesce((SELECT a {row}), {effect})',
                              f'CASE WHEN EXISTS (SELECT {row}) THEN {self.small()} ELSE {effect} END')

    def returning(self, table: Table, is_single: bool) -> str:
        name = table.name
        options = ['id, a', f'id, get_{name}(id)', f'bump_{name}(id)', f'stable_{name}(1)', 'note(a)',
                   f'(SELECT count(*) FROM {name} other WHERE other.id <> {name}.id)']
        options += ['id, a, b, u, r', f'sum_{name}(1)'] if is_single else []
        return f' RETURNING {self.dice.choice(options)}' if self.dice.chance(0.35) else ''

    def row(self, key: int, a: str) -> str:
        unique = self.dice.pick(str(key), str(key), str(self.key()), 'NULL')
        return f'({key}, {a}, {self.small()}, {unique}, {self.dice.pick("1", "2", str(self.key()), "NULL")})'

    def insert(self, table: Table) -> str:
        target = self.target(table)
        returning = self.returning(table, True) if target == table.name else ''
        return f'INSERT INTO {target} VALUES {self.row(self.new_key(), self.value(table))}{returning}'

    def upsert(self, table: Table) -> str:
        name = table.name
        arbiter = self.dice.pick('(id)', '(id)', '(u)' if table.has_unique else '(id)')
        condition = self.dice.pick('', '', f' WHERE {name}.a <> excluded.a', f' WHERE {name}.a > {self.small()}')
        update = f'{arbiter} DO UPDATE SET {self.dice.pick("a = excluded.a", f"b = {name}.b + 1")}{condition}'
        action = self.dice.pick(update, update, f'{arbiter} DO NOTHING', update if table.has_deferrable else 'DO NOTHING')
        return f'INSERT INTO {name} VALUES {self.row(self.key(), str(self.small()))} ON CONFLICT {action}{self.returning(table, True)}'

    def update(self, table: Table) -> str:
        target = self.target(table)
        change = self.one_of(
            (4, lambda: f'a = a {self.dice.pick("+", "-")} {self.dice.randint(1, 3)}'), (3, lambda: f'a = {self.value(table)}'),
            (3, lambda: 'b = b + 1'), (2, lambda: f'u = {self.new_key()}'), (1, lambda: f'r = {self.key()}'),
            (1, lambda: f'id = {self.new_key()}'))
        returning = self.returning(table, True) if target == table.name else ''
        return f'UPDATE {target} SET {change} WHERE id = {self.key()}{returning}'

    def delete(self, table: Table) -> str:
        target = self.target(table)
        returning = self.returning(table, True) if target == table.name else ''
        return f'DELETE FROM {target} WHERE id = {self.key()}{returning}'

    def merge(self, table: Table) -> str:
        matched = self.dice.pick('UPDATE SET a = s.a', 'UPDATE SET b = b + 1', 'DELETE', f'UPDATE SET id = {self.new_key()}')
        return (f'MERGE INTO {table.name} t USING (VALUES ({self.key()}, {self.small()})) s (k, a) ON t.id = s.k '
                f'WHEN MATCHED {self.dice.pick("", "AND t.a <> s.a ")}THEN {matched} '
                'WHEN NOT MATCHED THEN INSERT (id, a) VALUES (s.k, s.a)')

    def change_several(self, table: Table) -> str:
        name, first = table.name, self.dice.randint(KEYS + 1, 30)
        returning = self.returning(table, False)
        options = [f'UPDATE {name} SET b = b + 1 WHERE {self.several()}{returning}',
                   f'DELETE FROM {name} WHERE {self.several()} AND id > 2{returning}',
                   f"INSERT INTO journal SELECT 'read', id, a FROM {name} WHERE {self.several()}"]
        if not table.is_ordered:
            options += [f'UPDATE {name} SET a = a + 1 WHERE {self.several()}{returning}',
                        (f'UPDATE {name} SET a = s.n % 5 FROM totals s WHERE s.id = 1 AND {name}.id <= {self.key()}'),
                        (f'INSERT INTO {name} (id, a) SELECT id + {first}, a FROM {name} WHERE id <= 3{returning}')]
        if not self.is_concurrent:
            # Rows that are equal but for the function's result, and rows of VALUES, which are written in their order.
            options += ["INSERT INTO journal SELECT 'entry', 0, next_entry(0) FROM generate_series(1, 3)",
                        (f'INSERT INTO {name} (id, a, b) VALUES ({first}, {self.small()}, next_{name}(1)), '
                         f'({first + 1}, {self.small()}, next_{name}(1)){returning}')]
        return self.dice.choice(options)

    def with_two_changes(self, table: Table) -> str:
        """The order of the parts is unspecified, so the second only appends to the journal or adds to a counter."""
        first = self.one_of((2, lambda: f'INSERT INTO {table.name} VALUES {self.row(self.new_key(), str(self.small()))}'),
                            (1, lambda: f'UPDATE {table.name} SET b = b + 1 WHERE id = {self.key()}'),
                            (1, lambda: f'DELETE FROM {table.name} WHERE id = {self.key()}'))
        return self.dice.pick(
            f'WITH w AS ({first}) UPDATE totals SET n = n + 10 WHERE id = 3',
            f'WITH w AS (UPDATE totals SET n = n + 10 WHERE id = 3) {first}',
            f"WITH w AS ({first} RETURNING id, a) INSERT INTO journal SELECT 'with', id, a FROM w",
            f'WITH w AS ({first} RETURNING id) SELECT id, stable_{table.name}(1), get_{table.name}(id) FROM w')

    def any_write(self) -> Callable[[Table], str]:
        writes = [self.insert, self.upsert, self.update, self.delete, self.merge, self.change_several, self.with_two_changes]
        return self.dice.choices(writes, [5, 4, 6, 2, 1, 3, 4])[0]

    def write(self) -> str:
        return (self.usual_write if self.dice.chance(0.6) else self.any_write())(self.table())

    def copy(self) -> str:
        table = self.table()
        count = 1 if table.is_ordered and self.is_concurrent else self.dice.randint(1, 3)
        lines = [self.row(self.new_key(), str(self.small())).strip('()').replace(' ', '') for _ in range(count)]
        return f"COPY {table.name} (id, a, b, u, r) FROM STDIN (FORMAT csv, NULL 'NULL') /*data: {';'.join(lines)}*/"

    def read(self) -> str:
        return self.one_of((5, self.query), (1, lambda: "SELECT concat(current_setting('app.calls', true))"))

    def query(self) -> str:
        name = self.table().name
        return self.dice.pick(
            f'SELECT id, a, b, u, r FROM {name} WHERE id = {self.key()}', f'SELECT id, a, b FROM {name} WHERE {self.several()}',
            f'SELECT count(*), sum(a) FROM {self.dice.pick("", "", "low_")}{name}', 'SELECT id, n FROM totals',
            f'SELECT id FROM {name} WHERE u = {self.key()}')

    def call(self) -> str:
        name = self.table().name
        return self.dice.pick(f'SELECT {self.sometimes_needed()}', f'SELECT next_{name}(1)', f'SELECT bump_{name}({self.key()})',
                              f'SELECT note(a) FROM {name} WHERE {self.several()}')

    def lock(self, may_skip: bool) -> str:
        name, mode = self.table().name, self.dice.pick('UPDATE', 'UPDATE', 'NO KEY UPDATE', 'SHARE', 'KEY SHARE')
        return self.one_of(
            (5, lambda: f'SELECT id, a FROM {name} WHERE id = {self.key()} FOR {mode}'),
            (1, lambda: f'SELECT id FROM {name} WHERE {self.several()} FOR {mode}'),
            (int(may_skip), lambda: f'SELECT id FROM {name} ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED'),
            (1, lambda: 'SELECT pg_advisory_xact_lock(1)'),
            (1, lambda: f'LOCK TABLE {name} IN {self.dice.pick("SHARE", "SHARE ROW EXCLUSIVE", "EXCLUSIVE")} MODE'))

    def nested_write(self) -> str:
        changes = [self.insert, self.upsert, self.update, self.delete, self.change_several]
        return self.dice.choice(changes)(self.table()).partition(' RETURNING ')[0]

    def batches(self) -> str:
        """A DO block that ends transactions."""
        return f'DO $$BEGIN {self.nested_write()}; {self.dice.pick("COMMIT", "COMMIT", "ROLLBACK")}; {self.nested_write()}; END$$'

    def block(self, may_rewrite: bool) -> str:
        """A DO block of several statements."""
        def part() -> str:
            name = self.table().name
            return self.one_of(
                (5, self.nested_write),
                (1, lambda: f"BEGIN {self.nested_write()}; RAISE 'undone'; "
                            'EXCEPTION WHEN integrity_constraint_violation OR raise_exception THEN NULL; END'),
                (1, lambda: f'FOR x IN SELECT id FROM {name} WHERE id <= 3 ORDER BY id LOOP '
                            f'UPDATE {name} SET b = b + 1 WHERE id = x + 1; END LOOP'),
                (2, lambda: f"INSERT INTO journal SELECT 'block', count(*), sum(a) FROM {name}"),
                (1, lambda: f'PERFORM FROM {name} WHERE id = {self.key()} FOR UPDATE'),
                (1, lambda: f'SELECT note(id) INTO x FROM (SELECT id FROM {name} ORDER BY id) s'),
                (2, lambda: f"{self.definition(may_rewrite)}; INSERT INTO journal SELECT 'after', id, a FROM {name}"))

        return f'DO $$DECLARE x int; BEGIN {"; ".join(part() for _ in range(self.dice.randint(1, 3)))}; END$$'

    def definition(self, may_rewrite: bool) -> str:
        """A schema change. PostgreSQL shows a rewritten table as empty to older snapshots, so not every round may have one."""
        table = self.table()
        name = table.name
        create, drop = self.dice.choice(table.parts)
        options = [create, drop, f'{drop}; {create}', f'{drop}; {create}',
                   f'ALTER TABLE {name} ADD IF NOT EXISTS c int DEFAULT {self.small()}', f'ALTER TABLE {name} DROP IF EXISTS c',
                   f'ALTER TABLE {name} ALTER a {self.dice.pick("SET", "DROP", "DROP")} NOT NULL',
                   f'ALTER TABLE {name} ALTER b SET DEFAULT {self.small()}']
        if may_rewrite:
            options += [f'ALTER TABLE {name} ADD IF NOT EXISTS c int; ALTER TABLE {name} ALTER c TYPE int USING a + b',
                        'TRUNCATE journal', f'REINDEX TABLE {name}', f'REFRESH MATERIALIZED VIEW copy_{name}']
        return self.dice.choice(options)
