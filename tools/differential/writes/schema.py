"""Makes the tables, routines, triggers and views of a script from a seed.

Every table has the integer columns id, a, b, u (which may be unique) and r (which may be a foreign key). Side effects go to
`totals` and `journal`. No result may depend on the order in which a statement visits its rows, so:

- Side effects add to a counter or append a row, and never depend on column b, which nested statements change.
- A trigger that looks at other rows fires only for INSERT and UPDATE OF a, and makes its table `is_ordered`.
"""
import random
from dataclasses import dataclass, field

# Few keys, so that statements often meet.
KEYS = 5
INDEXES = ['(a)', '(b)', '(a, b)', '(b) INCLUDE (a)', '(r)', '((a + b))', '(b) WHERE a > 1', 'USING hash (a)']
ACTIONS = ['NO ACTION', 'RESTRICT', 'CASCADE', 'CASCADE', 'SET NULL']
PURPOSES = ['effect', 'effect', 'effect', 'row', 'row', 'others', 'others', 'others', 'statement', 'deferred']
DEFERRALS = ['', '', ' DEFERRABLE', ' DEFERRABLE INITIALLY DEFERRED']


class Dice(random.Random):
    def pick(self, *options: str) -> str:
        return self.choice(options)

    def chance(self, probability: float) -> bool:
        return self.random() < probability


@dataclass
class Table:
    name: str
    # Whether a statement may add rows or change column a only one row at a time.
    is_ordered: bool = False
    # Whether ON CONFLICT can name column u, and whether it must name a column because a constraint is deferrable.
    has_unique: bool = False
    has_deferrable: bool = False
    # Pairs of statements that create and drop a trigger, an index or a constraint.
    parts: list[tuple[str, str]] = field(default_factory=list)


class Schema:
    def __init__(self, dice: Dice) -> None:
        self.dice = dice
        self.tables = [Table(f't{number + 1}') for number in range(dice.choice([1, 2, 2, 3]))]
        self.setup = ['CREATE TABLE totals (id int PRIMARY KEY, n int)', 'INSERT INTO totals VALUES (1, 0), (2, 0), (3, 0)',
                      'CREATE TABLE journal (source text, id int, a int)']
        # The definitions of routines and views by name. A script gets those that it uses.
        self.objects: dict[str, str] = {}
        # A schema has few kinds of triggers, so that each kind is frequent in some schemas and alone in some.
        self.purposes = dice.sample(PURPOSES, 2)
        self.add_shared_routines()
        for number, table in enumerate(self.tables):
            self.add_table(table, self.tables[:number])
            self.add_routines(table.name)
            self.add_views(table.name)
        for number, table in enumerate(self.tables):
            for _ in range(dice.choice([0, 1, 2, 2, 3, 4])):
                self.add_trigger(table, self.tables[number + 1:])
        self.initial_parts = [create for table in self.tables for create, _ in table.parts if dice.chance(0.85)]

    def statements(self, steps: list[str]) -> list[str]:
        used = ' '.join(self.initial_parts + steps)
        objects: list[str] = []
        for name, definition in reversed(self.objects.items()):
            if name in used:
                used, objects = f'{used} {definition}', [definition, *objects]
        return self.setup + objects + self.initial_parts

    def add_table(self, table: Table, earlier: list[Table]) -> None:
        dice, name = self.dice, table.name
        placement = dice.pick('', '', "PARTITION BY RANGE (id) WITH (bounds = '{3}')", 'WITH (partitions = 3)')
        self.setup.append(f'CREATE TABLE {name} (id int PRIMARY KEY, a int, b int DEFAULT 0, u int, r int)'
                          + (placement and f' /*distdb: {placement}*/'))
        rows = [f'({key}, {dice.randint(0, 4)}, {key * 10}, {key}, {dice.pick("1", "2", "NULL")})'
                for key in range(1, KEYS + 1) if key <= 2 or dice.chance(0.7)]
        self.setup.append(f'INSERT INTO {name} VALUES {", ".join(rows)}')
        if dice.chance(0.6):
            deferral = dice.choice(DEFERRALS)
            table.has_unique, table.has_deferrable = not deferral, bool(deferral)
            self.setup.append(f'ALTER TABLE {name} ADD UNIQUE (u){deferral}')
        if earlier and dice.chance(0.7):
            parent = dice.choice(earlier)
            key = 'u' if parent.has_unique and dice.chance(0.6) else 'id'
            self.add_constraint(table, 'parent', f'FOREIGN KEY (r) REFERENCES {parent.name} ({key}) ON DELETE '
                                f'{dice.choice(ACTIONS)} ON UPDATE {dice.choice(ACTIONS)}{dice.choice(DEFERRALS)}')
        if dice.chance(0.3):
            self.add_constraint(table, 'range', f'CHECK (a {dice.pick(">= 0", "< 7")})')
        for number, index in enumerate(dice.sample(INDEXES, dice.randint(1, 2))):
            table.parts.append((f'CREATE INDEX {name}_i{number} ON {name} {index}', f'DROP INDEX {name}_i{number}'))

    def add_constraint(self, table: Table, name: str, definition: str) -> None:
        alter = f'ALTER TABLE {table.name}'
        table.parts.append((f'{alter} ADD CONSTRAINT {table.name}_{name} {definition}',
                            f'{alter} DROP CONSTRAINT {table.name}_{name}'))

    def lock(self) -> str:
        return self.dice.pick('PERFORM FROM totals WHERE id = 1 FOR UPDATE', 'PERFORM pg_advisory_xact_lock(1)',
                              'UPDATE totals SET n = n + 1 WHERE id = 1')

    def add_function(self, name: str, query: str, volatility: str = 'VOLATILE', before: str = '') -> None:
        """A function of the integer k that returns the result of `query`, in either language."""
        if before or self.dice.chance(0.5):
            body = f'plpgsql AS $$DECLARE x int; BEGIN {before}{query} INTO x; RETURN x; END$$'
        else:
            body = f'sql AS $${query}$$'
        self.objects[name] = f'CREATE FUNCTION {name}(k int) RETURNS int {volatility} LANGUAGE {body}'

    def add_shared_routines(self) -> None:
        self.add_function('note', "INSERT INTO journal VALUES ('note', 0, k) RETURNING a")
        self.add_function('next_entry', "SELECT count(*)::int FROM journal WHERE source = 'entry'")
        self.add_function('tally', 'UPDATE totals SET n = n + k WHERE id = 2 RETURNING k')
        self.add_function('refuse', 'SELECT k', 'STABLE', "RAISE 'refused'; ")

    def add_routines(self, table: str) -> None:
        self.add_function(f'get_{table}', f'SELECT a FROM {table} WHERE id = k')
        self.add_function(f'stable_{table}', f'SELECT sum(a)::int FROM {table} WHERE id >= k', 'STABLE')
        self.add_function(f'sum_{table}', f'SELECT sum(a)::int FROM {table} WHERE id >= k')
        self.add_function(f'bump_{table}', f'UPDATE {table} SET b = b + 1 WHERE id = k RETURNING id')
        self.add_function(f'next_{table}', f'SELECT coalesce(max(b), 0) + k FROM {table}', before=f'{self.lock()}; ')

    def add_views(self, table: str) -> None:
        option = self.dice.pick('', ' WITH CHECK OPTION')
        self.objects[f'low_{table}'] = f'CREATE VIEW low_{table} AS SELECT id, a, b, u, r FROM {table} WHERE a < 4{option}'
        self.objects[f'copy_{table}'] = f'CREATE MATERIALIZED VIEW copy_{table} AS SELECT id, a FROM {table}'
        self.objects[f'via_{table}'] = (
            f'CREATE VIEW via_{table} AS SELECT id, a, b, u, r FROM {table}; '
            f'CREATE FUNCTION forward_{table}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN '
            f"IF TG_OP = 'DELETE' THEN DELETE FROM {table} WHERE id = OLD.id; RETURN OLD; END IF; "
            f"IF TG_OP = 'UPDATE' THEN UPDATE {table} SET a = NEW.a, b = NEW.b WHERE id = OLD.id; "
            f'ELSE INSERT INTO {table} VALUES (NEW.id, NEW.a, NEW.b, NEW.u, NEW.r); END IF; RETURN NEW; END$$; '
            f'CREATE TRIGGER forward INSTEAD OF INSERT OR UPDATE OR DELETE ON via_{table} '
            f'FOR EACH ROW EXECUTE FUNCTION forward_{table}()')

    def add_trigger(self, table: Table, later: list[Table]) -> None:
        dice, name = self.dice, f'{table.name}_g{len(table.parts)}'
        timing, scope, kind = dice.pick('BEFORE', 'BEFORE', 'AFTER'), 'FOR EACH ROW', 'TRIGGER'
        events = dice.pick('INSERT', 'UPDATE', 'INSERT OR UPDATE', 'INSERT OR UPDATE OR DELETE', 'INSERT OR UPDATE OR DELETE')
        purpose = dice.choice(self.purposes)
        body = self.effect(name)
        if purpose == 'row':
            timing, events = 'BEFORE', dice.pick('UPDATE OF a', 'INSERT OR UPDATE OF a')
            body = dice.pick("IF NEW.a < 0 THEN RAISE 'negative'; END IF", "IF NEW.a > 4 THEN RAISE 'large'; END IF",
                             'IF NEW.a = 3 THEN RETURN NULL; END IF', 'NEW.b := NEW.b + 100')
        elif purpose == 'others':
            table.is_ordered, events = True, dice.pick('INSERT', 'INSERT OR UPDATE OF a')
            body = self.look_at_others(table.name, timing, later)
        elif purpose == 'statement':
            timing, events = 'AFTER', dice.pick('INSERT', 'UPDATE', 'DELETE')
            scope = f'REFERENCING {"OLD" if events == "DELETE" else "NEW"} TABLE AS changed FOR EACH STATEMENT'
            # One entry for each row, because it is unspecified how many statements a cascade runs.
            body = f"INSERT INTO journal SELECT '{name}', id, a FROM changed"
        elif purpose == 'deferred':
            timing, kind, scope = 'AFTER', 'CONSTRAINT TRIGGER', f'DEFERRABLE INITIALLY DEFERRED {scope}'
        self.objects[name] = (f'CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body}; '
                              "IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW; END$$")
        table.parts.append((f'CREATE {kind} {name} {timing} {events} ON {table.name} {scope} EXECUTE FUNCTION {name}()',
                            f'DROP TRIGGER {name} ON {table.name}'))

    def effect(self, name: str) -> str:
        count = f'UPDATE totals SET n = n + {self.dice.pick("1", "coalesce(NEW.a, 7)")} WHERE id = {self.dice.pick("1", "2")}'
        log = f"INSERT INTO journal VALUES ('{name} ' || TG_OP, coalesce(NEW.id, OLD.id), coalesce(NEW.a, OLD.a))"
        return self.dice.pick(
            count, log,
            f"IF current_setting('app.busy', true) IS DISTINCT FROM 'on' THEN PERFORM set_config('app.busy', 'on', true); "
            f"{count}; PERFORM set_config('app.busy', 'off', true); END IF",
            f"PERFORM set_config('app.calls', concat(current_setting('app.calls', true), 'x'), false); {count}",
            f"BEGIN {count}; IF NEW.a = 2 THEN RAISE 'undone'; END IF; EXCEPTION WHEN raise_exception THEN {log}; END")

    def look_at_others(self, table: str, timing: str, later: list[Table]) -> str:
        lock = self.lock()
        options = [
            f"{lock}; IF (SELECT count(*) FROM {table} WHERE a = NEW.a AND id <> NEW.id) > 0 THEN RAISE 'taken'; END IF",
            f"{lock}; INSERT INTO journal SELECT 'sum', NEW.id, sum(a) FROM {table}",
            f'NEW.b := next_{table}(1)' if timing == 'BEFORE' else f'PERFORM bump_{table}(NEW.id)']
        options += [f'UPDATE {other.name} SET a = NEW.a WHERE id = NEW.id' for other in later]
        return self.dice.choice(options)
