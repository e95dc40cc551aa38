"""Makes the statements of a script. `${…}` is a parameter, or a literal in a simple query."""
import itertools
from collections.abc import Callable

from shortcuts.script import PARAMETER
from writes.schema import Dice

from .schema import KEYS, Schema, Table

COLUMNS = 'id, u, s, n, r, body'
# Not OTHERS, which would hide the errors that only one server has to give.
CAUGHT = 'raise_exception OR check_violation OR unique_violation'
Maker = Callable[[], str]


def literal(sql: str) -> str:
    return PARAMETER.sub(r'\1', sql)


class Statements:
    def __init__(self, dice: Dice, schema: Schema) -> None:
        self.dice, self.schema = dice, schema
        # New keys come in random order, so that the order of the statements is not that of the keys.
        self.unused = dice.sample(range(KEYS + 10, 1000), 980)
        self.numbers = itertools.count(1)
        self.table = schema.tables[0]
        # The key that the transaction has used last.
        self.last = 1
        # Swarm testing: each script favours other kinds, so that rare ones meet more often than with fixed weights.
        self.writes = [(weight * dice.choice((0.2, 1, 1, 3)), maker) for weight, maker in (
            (6, self.insert), (8, self.update), (4, self.update_key), (2, self.pass_values), (3, self.delete), (3, self.upsert),
            (2, self.merge), (1, self.with_join), (2, self.with_writes), (3, self.outbox), (2, self.unpublished), (0.3, self.truncate))]

    def one_of(self, *options: tuple[float, Maker]) -> str:
        return self.dice.choices([maker for _, maker in options], [weight for weight, _ in options])[0]()

    def fresh(self) -> int:
        self.unused.insert(0, self.unused.pop())
        return self.unused[0]

    def new_key(self) -> int:
        self.last = self.fresh()
        self.table.keys.append(self.last)
        return self.last

    def old_key(self) -> int:
        if self.dice.chance(0.6):
            self.last = self.dice.choice(self.table.keys or [1])
        return self.last

    def by_key(self, key: int | None = None) -> str:
        return f'id = ${{{key or self.old_key()}}}' + " AND k = ${'k'}" * (self.table.key == 'id, k')

    def filter(self) -> str:
        if self.dice.chance(0.6):
            return self.by_key() + ' AND n <> ${1}' * self.dice.chance(0.2)
        return self.dice.pick(f'id = ${{{self.old_key()}}}', f'id IN (SELECT id + 1 FROM {self.table.name} WHERE id < 4)',
                              f'id IN ({self.old_key()}, {self.old_key()}, {self.old_key()})', f'id < ${{{self.dice.randint(2, KEYS)}}}',
                              f'u = ${{{self.old_key()}}}', f'id % 3 = {self.dice.randrange(3)}', f'id >= ${{{self.old_key()}}}')

    def body(self) -> str:
        if self.schema.has_long_values and self.dice.chance(0.4):
            return self.dice.pick(f'long_text(${{{self.dice.randint(1, 3)}}})', "repeat(${'ab'}, 9000)")
        return self.dice.pick('${NULL}', "${'short'}")

    def row(self, key: int) -> str:
        reference = self.dice.choice(range(1, KEYS + 1)) if self.table.parent and self.dice.chance(0.25) else 'NULL'
        unique = self.fresh() if key <= KEYS or self.dice.chance(0.5) else key
        return f"(${{{key}}}, ${{{unique}}}, ${{'s{self.fresh()}'}}, ${{{self.dice.randint(0, 4)}}}, ${{{reference}}}, {self.body()})"

    def target(self) -> str:
        return self.table.name + '_view' * (self.table in self.schema.tables and self.dice.chance(0.08))

    def returning(self) -> str:
        return ' RETURNING id, n' * self.dice.chance(0.15)

    def write(self) -> str:
        if self.dice.chance(0.3):
            self.table = self.dice.choice(self.schema.tables)
        return self.one_of(*self.writes)

    def any(self) -> str:
        return self.one_of((30, self.write), (2, self.block), (1, self.copy), (1.5, self.call), (0.7, self.failure),
                           (3 * self.schema.has_messages, self.message))

    def insert(self) -> str:
        into = f'INSERT INTO {self.table.name} ({COLUMNS})'
        if self.dice.chance(0.1):
            offset = next(self.numbers) * 1000
            return f"{into} SELECT id + {offset}, u + {offset}, s || '{offset}', n, r, body FROM {self.table.name} WHERE id < 6"
        return f'{into} VALUES {", ".join(self.row(self.new_key()) for _ in range(self.dice.choice((1, 1, 1, 2, 4))))}{self.returning()}'

    def assignment(self) -> str:
        return self.dice.pick('n = n + ${1}', 'n = n + ${1}', f'n = ${{{self.dice.randint(0, 4)}}}', 'n = n', 'id = id', 'u = u', 'r = NULL',
                              f'body = {self.body()}', "body = body || 'x'", 's = upper(s)', "s = s || 'x'", 'u = u + 1000')

    def update(self) -> str:
        return f'UPDATE {self.target()} SET {self.assignment()} WHERE {self.filter()}{self.returning()}'

    def update_key(self) -> str:
        """Changes the primary key or a unique column, without a conflict."""
        dice, name = self.dice, self.table.name
        if dice.chance(0.2):
            return f'UPDATE {name} SET {dice.pick("id = id + 1000", "id = -id", "u = -u", "id = -id, u = -u")} WHERE {self.filter()}'
        where = self.by_key()
        changes: list[Maker] = [lambda: f'id = ${{{self.new_key()}}}', lambda: f'u = ${{{self.fresh()}}}', lambda: f"s = ${{'s{self.fresh()}'}}"]
        return f'UPDATE {name} SET {", ".join(it() for it in dice.sample(changes, dice.choice((1, 1, 2))))} WHERE {where}'

    def pass_values(self) -> str:
        """Gives rows the unique values that others had: in a chain, or in a cycle."""
        dice, name = self.dice, self.table.name
        if self.table.is_parent:
            return self.update_key()
        column, size = dice.pick('u', 'u', 'u', 'id'), dice.randint(2, KEYS)
        chains = [f'{column} = {column} - 1 WHERE {column} <= {size}', f'{column} = {column} + 1 WHERE {column} <= {KEYS + 5}',
                  f'id = id - 1, u = u + 1 WHERE id <= {KEYS + 5}']
        cycles = [f'{column} = {size + 1} - {column} WHERE {column} BETWEEN 1 AND {size}',
                  f'{column} = {column} % {size} + 1 WHERE {column} BETWEEN 1 AND {size}', f"s = 's' || {size + 1} - id WHERE id <= {size}"]
        may_cycle = self.table.is_deferrable or not self.table.key
        return f'UPDATE {name} SET {dice.choice(chains + cycles * (2 if may_cycle else dice.chance(0.3)))}'

    def delete(self) -> str:
        key = self.old_key()
        if self.dice.chance(0.25):
            return f'DELETE FROM {self.target()} WHERE {self.filter()}{self.returning()}'
        self.table.keys = [it for it in self.table.keys if it != key]
        return f'DELETE FROM {self.table.name} WHERE {self.by_key(key)}{self.returning()}'

    def some_keys(self) -> list[int]:
        keys = [self.old_key() if self.dice.chance(0.7) else self.new_key() for _ in range(self.dice.choice((1, 1, 3)))]
        return list(dict.fromkeys(keys))

    def upsert(self) -> str:
        if not self.table.key:
            return self.merge()
        action = self.dice.pick('NOTHING', 'UPDATE SET n = t.n + 1', 'UPDATE SET u = excluded.u, body = excluded.body',
                                'UPDATE SET n = excluded.n WHERE t.n <> 1', 'UPDATE SET id = t.id + 1000')
        rows = ', '.join(map(self.row, self.some_keys()))
        return f'INSERT INTO {self.table.name} AS t ({COLUMNS}) VALUES {rows} ON CONFLICT ({self.table.key}) DO {action}'

    def merge(self) -> str:
        dice = self.dice
        rows = ', '.join(f'({key}, {self.fresh()})' for key in self.some_keys())
        clauses = ['WHEN MATCHED AND t.n = 1 THEN DELETE'] * dice.chance(0.5)
        clauses.append(f'WHEN MATCHED THEN UPDATE SET {dice.pick("n = t.n + 1", "u = v.u", "id = v.u")}')
        clauses += ["WHEN NOT MATCHED THEN INSERT (id, u, s) VALUES (v.id, v.u, 's' || v.u)"] * dice.chance(0.8)
        return f'MERGE INTO {self.table.name} t USING (VALUES {rows}) v (id, u) ON t.id = v.id {" ".join(clauses)}'

    def with_join(self) -> str:
        # For a row that is matched twice, it is open how often a trigger that skips it fires.
        name, source = self.table.name, f'(SELECT {self.old_key()} UNION SELECT {self.old_key()}) v (id)'
        return self.dice.pick(f'UPDATE {name} t SET n = n + 1 FROM {source} WHERE t.id = v.id',
                              f'DELETE FROM {name} t USING {source} WHERE t.id = v.id')

    def with_writes(self) -> str:
        name = self.table.name
        removed = f'WITH gone AS (DELETE FROM {name} WHERE {self.filter()} RETURNING *) INSERT INTO'
        options = [f"{removed} log SELECT 'gone ' || id FROM gone",
                   f"WITH new AS (UPDATE {name} SET n = n + 1 WHERE {self.filter()} RETURNING *) INSERT INTO log SELECT id || ' ' || n FROM new",
                   f"WITH one AS (INSERT INTO log VALUES ('one')) {self.insert()}"]
        # The order of a cascade and of the triggers of the insert is open.
        if not self.table.is_parent:
            options += [f'{removed} {name} ({COLUMNS}) SELECT {key}, u, s, n + 1, r, body FROM gone' for key in ('id', 'id', '-id')]
        return self.dice.choice(options)

    def outbox(self) -> str:
        insert = f"INSERT INTO outbox VALUES (${{'e{self.fresh()}'}})"
        return self.dice.pick(insert, insert, 'DELETE FROM outbox', "INSERT INTO log VALUES (${'same'})",
                              "UPDATE log SET note = 'one' WHERE note = 'same'", "DELETE FROM log WHERE note = 'one'")

    def unpublished(self) -> str:
        key = self.dice.randint(1, 3)
        return self.dice.pick(f'INSERT INTO aside.hidden AS h VALUES (${{{key}}}, 0) ON CONFLICT (id) DO UPDATE SET n = h.n + 1',
                              f'DELETE FROM aside.hidden WHERE id = ${{{key}}}', f'SELECT n FROM {self.table.name} WHERE {self.by_key()} FOR UPDATE')

    def truncate(self) -> str:
        if self.dice.chance(0.5):
            return f'TRUNCATE {self.dice.pick("outbox", "log", "outbox, log, aside.hidden")}'
        self.table.keys = []
        return f'TRUNCATE {self.table.name}{" RESTART IDENTITY" * self.dice.chance(0.3)} CASCADE'

    def copy(self) -> str:
        lines = ';'.join(f'{self.new_key()},{self.fresh()},s{self.fresh()}' for _ in range(self.dice.choice((1, 3, 5))))
        return f'COPY {self.table.name} (id, u, s) FROM STDIN (FORMAT csv) /*data: {lines}*/'

    def call(self) -> str:
        bump = f'{self.table.name}_bump'
        return self.dice.pick(f'SELECT {bump}(${{{self.old_key()}}})', f'SELECT {bump}(g % 3 + 1) FROM generate_series(1, 5) g',
                              f"INSERT INTO log SELECT 'bumped ' || {bump}(g) FROM generate_series(1, 3) g")

    def failure(self) -> str:
        """Most of these fail only after they have written rows."""
        name, key = self.table.name, self.fresh()
        return self.dice.pick(f'INSERT INTO {name} (id, u, n) VALUES ({key}, {key}, 0), ({-key}, {-key}, -1000)',
                              f'UPDATE {name} SET n = 6 / (id - {self.old_key()}) + 6', f'UPDATE {name} SET n = ${{-1000}} WHERE {self.by_key()}',
                              f'INSERT INTO {name} ({COLUMNS}) VALUES {self.row(self.old_key())}', 'SELECT 1 / 0')

    def message(self, verb: str = 'SELECT') -> str:
        content = self.dice.pick(f"${{'m{self.fresh()}'}}::text", f"'m{self.fresh()}'::bytea", "''", f'long_text({self.dice.randint(1, 3)})')
        return f"{verb} pg_logical_emit_message({self.dice.pick('true', 'true', 'false')}, 'app', {content}) IS NULL"

    def routine_statements(self, depth: int) -> str:
        statements = []
        for _ in range(self.dice.randint(1, 3)):
            if depth < 2 and self.dice.chance(0.35):
                body, failure = self.routine_statements(depth + 1), self.dice.pick('', "RAISE 'undone';", "RAISE 'undone';")
                statements.append(f'BEGIN {body} {failure} EXCEPTION WHEN {CAUGHT} THEN {self.dice.pick("NULL;", self.routine_statements(2))} END;')
            elif self.dice.chance(0.15):
                key, name = f'{self.fresh() * 1000} - i', self.table.name
                step = self.dice.pick(f"INSERT INTO {name} (id, u, s) VALUES ({key}, {key}, 's' || {key})", f'UPDATE {name} SET n = i WHERE id = i / 2')
                statements.append(f'FOR i IN 1..4 LOOP /*border*/ {step}; END LOOP;')
            elif self.schema.has_messages and self.dice.chance(0.2):
                statements.append(f'/*border*/ {self.message("PERFORM")};')
            else:
                # An error that a handler catches must not depend on the order of the rows.
                write = self.one_of(*(it for it in self.writes if it[1] != self.pass_values))
                statements.append(f'/*border*/ {write.removesuffix(" RETURNING id, n").replace("SELECT n FROM", "PERFORM FROM")};')
        return literal(' '.join(statements))

    def block(self) -> str:
        return f'DO $$BEGIN {self.routine_statements(0)} END$$'

    def procedure(self) -> list[str]:
        """One that ends transactions itself."""
        parts = [f'{self.routine_statements(1)} {self.dice.pick("COMMIT", "COMMIT", "ROLLBACK")};' for _ in range(2)]
        return [f'CREATE OR REPLACE PROCEDURE batches() LANGUAGE plpgsql AS $$BEGIN {" ".join(parts)} {self.routine_statements(1)} END$$',
                'CALL batches()']

    def pattern(self) -> list[str]:
        """What applications do, such as an event that is deleted at once, a replaced row, or a swap through a third value."""
        name, key, note = self.table.name, self.old_key(), f"${{'e{self.fresh()}'}}"
        if (parent := self.table.parent) and self.dice.chance(0.7):
            # The action of a foreign key meets a row that the transaction has written.
            target = self.dice.randint(1, KEYS // 2)
            return [f'UPDATE {name} SET n = n + ${{1}} WHERE r = ${{{target}}}',
                    self.dice.pick(f'DELETE FROM {parent}', f'UPDATE {parent} SET id = -id, u = -u') + f' WHERE id = ${{{target}}}']
        swap = [f'UPDATE {name} SET u = ${{{new}}} WHERE u = ${{{old}}}' for old, new in ((1, 0), (2, 1), (0, 2))]
        return self.dice.choice([
            [self.update(), f'INSERT INTO outbox VALUES ({note})', f'DELETE FROM outbox WHERE note = {note}'],
            [f'DELETE FROM {name} WHERE {self.by_key(key)}', f'INSERT INTO {name} ({COLUMNS}) VALUES {self.row(key)}'],
            [f'UPDATE {name} SET {self.assignment()} WHERE {self.by_key(key)}' for _ in range(3)], swap,
            [self.insert() for _ in range(4)]])

    def many_rows(self) -> list[str]:
        """More changes than fit in the buffers of a transaction or a reader."""
        dice, name = self.dice, self.table.name
        count, start = min(dice.choice((2000, 10_000, 10_000)), self.schema.rows_max), next(self.numbers) * 100_000
        rows = f'WHERE id BETWEEN {start} AND {start + count}'
        changes = [f'UPDATE {name} SET n = n + 1 {rows}', f'UPDATE {name} SET id = {2 * start + 2 * count + 1} - id {rows} AND id % 2 = 0',
                   f'DELETE FROM {name} {rows} AND id % 3 = 0', self.write()]
        if self.table.is_deferrable:
            changes += [f'UPDATE {name} SET u = u {dice.pick("+", "-")} 1 {rows}', f'UPDATE {name} SET u = {2 * start + count} - u {rows}']
        insert = (f"INSERT INTO {name} (id, u, s, body) SELECT g, g, 's' || g, repeat('x', {dice.choice((1, 900))}) "
                  f'FROM generate_series({start + count}, {start}, -1) g')
        return [insert, *dice.sample(changes, 2), f'DELETE FROM {name} WHERE id >= {start}']

    def schema_change(self) -> list[str]:
        dice, name, number = self.dice, self.table.name, next(self.numbers)
        if dice.chance(0.5):
            column = f'c{dice.randint(1, 2)}'
            add = f'ALTER TABLE {name} ADD COLUMN IF NOT EXISTS {column} int{dice.pick("", " DEFAULT 7")}'
            return dice.choice([[add], [add, f'UPDATE {name} SET {column} = id WHERE {self.filter()}'], [self.truncate()],
                                [f'ALTER TABLE {name} DROP COLUMN IF EXISTS {column}'], [f'CREATE INDEX ON {name} (r)']])
        extra, outer = Table(f'extra{number}', keys=[]), self.table
        statements = [f'CREATE TABLE {extra.name} (id int PRIMARY KEY, u int, s text, n int, r int, body text) {self.schema.placement()}']
        statements += [f'ALTER PUBLICATION {it} ADD TABLE {extra.name}' for it in self.schema.listing if dice.chance(0.8)]
        self.table = extra
        statements += [self.insert(), self.one_of((1, self.update), (1, self.update_key), (1, self.delete), (1, self.truncate))]
        self.table = outer
        return dice.choice([statements, [*statements, f'DROP TABLE {extra.name}'], [f'CREATE TABLE {extra.name} AS SELECT id, s FROM {name}']])
