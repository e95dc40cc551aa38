"""Makes the tables, triggers and publications of a script from a seed.

Every table has the columns id, u and s, which may be unique, n, r, which may be a foreign key, and body, which may be long.
No row that is written may depend on the order in which a statement visits its rows. So a trigger only appends rows, adds 1 to
a counter, or changes the row that has fired it.
"""
from dataclasses import dataclass, field

from writes.schema import Dice

# The first rows have the keys up to this one.
KEYS = 8
ACTIONS = ['insert', 'update', 'delete', 'truncate']
PLACEMENTS = ['', '', 'WITH (partitions = 3)', "PARTITION BY RANGE (id) WITH (bounds = '{4,300}')"]
# distdb then checks the constraint at once, and must find an order that does so too.
ONLY_THERE = ' /*postgres: DEFERRABLE*/'
LONG_TEXT = ("CREATE FUNCTION long_text(k int) RETURNS text IMMUTABLE LANGUAGE sql AS "
             "$$SELECT string_agg(md5((k * 1000 + g)::text), '' ORDER BY g) FROM generate_series(1, 600) g$$")


@dataclass
class Table:
    name: str
    # The columns of the primary key, if ON CONFLICT can name them.
    key: str = 'id'
    # The columns of the replica identity. `*` is all of them.
    identity: str = 'id'
    # Whether a foreign key refers to it. A cascade through a chain of values would depend on the order of the rows.
    is_parent: bool = False
    # Whether column u is unique, and whether that is checked at once in PostgreSQL.
    has_unique: bool = False
    is_deferrable: bool = False
    # The table that column r refers to.
    parent: str = ''
    # The keys that probably exist.
    keys: list[int] = field(default_factory=lambda: list(range(1, KEYS + 1)))


class Schema:
    def __init__(self, dice: Dice) -> None:
        self.dice = dice
        self.tables: list[Table] = []
        self.setup = [
            'CREATE TABLE outbox (note text PRIMARY KEY)', f'CREATE TABLE log (note text) {self.placement(2)}',
            'ALTER TABLE log REPLICA IDENTITY FULL', 'CREATE TABLE totals (id int PRIMARY KEY, n int)', 'CREATE SCHEMA aside',
            f'CREATE {dice.pick("", "", "UNLOGGED ")}TABLE aside.hidden (id int PRIMARY KEY, n int)', LONG_TEXT]
        self.has_messages, self.has_long_values = dice.chance(0.5), dice.chance(0.4)
        # Only tables without triggers and foreign keys take the shortest paths.
        has_references, has_triggers = dice.chance(0.4), dice.chance(0.4)
        # Either may scan a table once for each row.
        self.rows_max = 300 if has_triggers else 2000 if has_references else 10_000
        for number in range(dice.choice([1, 2, 2, 3])):
            self.add_table(Table(f't{number + 1}'))
            if has_references:
                self.add_reference(self.tables[-1])
        # The publications that list their tables, and so can get more.
        self.listing: list[str] = []
        self.columns = {table.name: self.column_list(table) for table in self.tables}
        for number in range(dice.choice([1, 1, 2, 3])):
            self.add_publication(f'p{number + 1}')
        self.setup += ['INSERT INTO totals VALUES (1, 0)', *map(self.first_rows, self.tables)]
        for table in self.tables:
            self.add_routines(table.name)
            for number in range(dice.choice([0, 1, 2, 3]) if has_triggers else 0):
                self.add_trigger(table.name, f'{table.name}_trigger{number}')

    def placement(self, choices: int = 3) -> str:
        placement = self.dice.choice(PLACEMENTS[:choices + 1])
        return placement and f'/*distdb: {placement}*/'

    def add_table(self, table: Table) -> None:
        dice, name = self.dice, table.name
        key = dice.pick('id', 'id', 'id', 'id', 'id, k', '', 'deferrable')
        table.key = '' if key == 'deferrable' else key
        identity = dice.choices(['DEFAULT', 'FULL', 'INDEX', 'NOTHING'], [12 if table.key else 1, 5, 3, 0.5])[0]
        table.identity = {'DEFAULT': table.key, 'FULL': '*', 'INDEX': 'u', 'NOTHING': ''}[identity]
        parts = ['id int', f'u int{" NOT NULL" if identity == "INDEX" else ""}', 's text', 'n int DEFAULT 0 CHECK (n >= -1)', 'r int', 'body text']
        parts += ["k text DEFAULT 'k'"] * (key == 'id, k')
        parts += ['twice int GENERATED ALWAYS AS (n * 2) STORED'] * (identity != 'FULL' and dice.chance(0.15))
        parts += [f'PRIMARY KEY ({key})' if table.key else 'PRIMARY KEY (id) DEFERRABLE'] * bool(key)
        self.setup.append(f'CREATE TABLE {name} ({", ".join(parts)}) {self.placement(3 if table.key else 2)}')
        if identity == 'INDEX' or dice.chance(0.55):
            deferral = '' if identity == 'INDEX' else dice.pick('', '', ONLY_THERE, ONLY_THERE, ' DEFERRABLE', ' DEFERRABLE INITIALLY DEFERRED')
            table.has_unique, table.is_deferrable = True, bool(deferral)
            self.setup.append(f'ALTER TABLE {name} ADD CONSTRAINT {name}_u UNIQUE (u){deferral}')
        if dice.chance(0.4):
            self.setup.append(dice.pick(
                f'CREATE INDEX ON {name} (n)', f'CREATE INDEX ON {name} (u DESC)', f'CREATE UNIQUE INDEX ON {name} (lower(s))',
                f'CREATE UNIQUE INDEX ON {name} (u) WHERE n > 0', f'ALTER TABLE {name} ADD UNIQUE (s){ONLY_THERE}' if not table.key else
                f'ALTER TABLE {name} ADD UNIQUE NULLS NOT DISTINCT (u, s){ONLY_THERE}', f'ALTER TABLE {name} ADD EXCLUDE USING btree (s WITH =)'))
        if identity != 'DEFAULT':
            self.setup.append(f'ALTER TABLE {name} REPLICA IDENTITY {f"USING INDEX {name}_u" if identity == "INDEX" else identity}')
        self.tables.append(table)

    def add_reference(self, table: Table) -> None:
        dice = self.dice
        keys = [(it, 'id') for it in self.tables if it.key == 'id'] + [(it, 'u') for it in self.tables if it.has_unique and not it.is_deferrable]
        if keys and dice.chance(0.3 if len(self.tables) == 1 else 0.9):
            parent, column = dice.choice(keys)
            parent.is_parent, table.parent = True, parent.name
            actions = [dice.pick('CASCADE', 'CASCADE', 'SET NULL', 'SET DEFAULT') for _ in range(2)]
            self.setup.append(f'ALTER TABLE {table.name} ADD FOREIGN KEY (r) REFERENCES {parent.name} ({column}) '
                              f'ON DELETE {actions[0]} ON UPDATE {actions[1]}')

    def first_rows(self, table: Table) -> str:
        body = 'CASE WHEN g % 3 = 0 THEN long_text(g) END' if self.has_long_values else 'NULL'
        # PostgreSQL visits the rows in this order, and distdb in that of its partitions and keys.
        keys = self.dice.pick(f'1, {KEYS}', f'{KEYS}, 1, -1')
        return (f"INSERT INTO {table.name} (id, u, s, n, r, body) SELECT g, g, 's' || g, g % 3, nullif(g / 2, 0), {body} "
                f'FROM generate_series({keys}) g')

    def column_list(self, table: Table) -> str:
        if table.identity == '*' or self.dice.chance(0.7):
            return ''
        columns = {*table.identity.replace(',', '').split(), *self.dice.sample(['id', 'u', 's', 'n', 'r', 'body'], self.dice.randint(1, 4))}
        return f' ({", ".join(sorted(columns))})'

    def row_filter(self, table: Table, needs_identity: bool) -> str:
        columns = ['id', 'u', 'n'] if table.identity == '*' or not needs_identity else table.identity.split(',')[:1]
        if not table.identity or self.dice.chance(0.65):
            return ''
        return f' WHERE ({self.dice.choice(columns)} {self.dice.pick("% 2 = 0", "% 3 <> 0", "< 6", "> 2")})'

    def add_publication(self, name: str) -> None:
        dice = self.dice
        actions = ACTIONS if dice.chance(0.6) else dice.choice([dice.sample(ACTIONS, dice.randint(0, 3)), ['insert'], ['insert', 'update']])
        needs_identity = 'update' in actions or 'delete' in actions
        options = f"publish = '{', '.join(actions)}'" + ', publish_generated_columns = stored' * dice.chance(0.2)
        if dice.chance(0.3):
            tables = dice.pick('ALL TABLES', 'TABLES IN SCHEMA public')
        else:
            self.listing.append(name)
            listed = [it.name + (self.columns[it.name] if dice.chance(0.9) else '') + self.row_filter(it, needs_identity)
                      for it in self.tables if dice.chance(0.85 if it.identity or not needs_identity else 0.2)]
            tables = f'TABLE {", ".join([*listed, *(it for it in ("outbox", "log", "totals") if dice.chance(0.7))] or ["outbox"])}'
        self.setup.append(f'CREATE PUBLICATION {name} FOR {tables} WITH ({options})')

    def add_routines(self, table: str) -> None:
        self.setup.append(f'CREATE VIEW {table}_view AS SELECT * FROM {table} WHERE n < 4')
        self.setup.append(f'CREATE FUNCTION {table}_bump(int) RETURNS int LANGUAGE sql AS '
                          f'$$UPDATE {table} SET n = n + 1 WHERE id = $1; SELECT $1$$')

    def add_trigger(self, table: str, name: str) -> None:
        dice = self.dice
        events = dice.pick('INSERT', 'UPDATE', 'DELETE', 'INSERT OR UPDATE', 'INSERT OR UPDATE OR DELETE', 'INSERT OR UPDATE OR DELETE')
        timing, scope, kind = dice.pick('BEFORE', 'AFTER'), 'FOR EACH ROW', 'TRIGGER'
        origin = f"concat('{name} ', TG_OP, ' ', OLD.id, ' ', NEW.id, ' ', NEW.n)"
        log, count = f"INSERT INTO log VALUES ({origin} || '#2')", 'UPDATE totals SET n = n + 1 WHERE id = 1'
        middle = f"PERFORM pg_logical_emit_message(true, 'trigger', {origin} || '#2')" if self.has_messages else log
        body = dice.pick(
            log, count, f"INSERT INTO outbox VALUES ({origin} || '#1'); {middle}; DELETE FROM outbox WHERE note = {origin} || '#1'",
            f"BEGIN {count}; {middle}; IF NEW.id % 2 = 0 THEN RAISE 'undone'; END IF; EXCEPTION WHEN raise_exception THEN {log}; END")
        match dice.pick('effect', 'effect', 'effect', 'row', 'own', 'statement', 'deferred'):
            case 'row':
                timing, events = 'BEFORE', dice.pick('UPDATE', 'INSERT OR UPDATE')
                body = dice.pick('NEW.n := NEW.n + 10', f'{log}; IF NEW.n = 3 THEN RETURN NULL; END IF', f"{log}; IF NEW.n = 4 THEN RAISE 'four'; END IF")
            case 'own':
                timing, events = 'AFTER', 'INSERT'
                body = dice.pick(f'UPDATE {table} SET n = n + 100 WHERE id = NEW.id', f'DELETE FROM {table} WHERE id = NEW.id AND id > 500')
            case 'statement':
                timing, events = 'AFTER', dice.pick('INSERT', 'UPDATE', 'DELETE')
                scope = f'REFERENCING {"OLD" if events == "DELETE" else "NEW"} TABLE AS changed FOR EACH STATEMENT'
                body = f"INSERT INTO log SELECT '{name} ' || id FROM changed"
            case 'deferred':
                timing, kind, scope = 'AFTER', 'CONSTRAINT TRIGGER', f'DEFERRABLE INITIALLY DEFERRED {scope}'
        self.setup.append(f'CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body}; '
                          "IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW; END$$")
        self.setup.append(f'CREATE {kind} {name} {timing} {events} ON {table} {scope} EXECUTE FUNCTION {name}()')
