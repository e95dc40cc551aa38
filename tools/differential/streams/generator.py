"""Makes a script from a seed: a schema, and transactions in all forms of the protocol."""
import re

from shortcuts.script import Ending, Form, Step, normalize
from writes.schema import Dice
from writes.script import LEVELS, READ_COMMITTED

from .schema import Schema
from .statements import Statements, literal

TRANSACTIONS = 25


class Generator:
    def __init__(self, seed: int, skipped: str | None = None) -> None:
        self.dice, self.skipped = Dice(seed), skipped
        self.schema = Schema(self.dice)
        self.make = Statements(self.dice, self.schema)
        self.level = self.dice.choices(LEVELS, [3, 1, 1])[0]
        self.changes_schema = self.dice.chance(0.3)

    def script(self) -> list[Step]:
        # A publication that comes late meets the plans that were made without it.
        late = {sql: self.dice.randrange(TRANSACTIONS) for sql in self.schema.setup if 'PUBLICATION' in sql and self.dice.chance(0.12)}
        steps = self.plain('A', *(it for it in self.schema.setup if it not in late), f"SET default_transaction_isolation = '{self.level}'")
        large = self.dice.randrange(TRANSACTIONS) if self.dice.chance(0.1) else None
        for number in range(TRANSACTIONS):
            steps += self.plain(self.dice.pick('A', 'B'), *(sql for sql in late if late[sql] == number))
            steps += self.transaction(self.make.many_rows()) if number == large else self.any_transaction()
        return normalize([it for it in steps if not (self.skipped and re.search(self.skipped, it.sql))])

    def plain(self, session: str, *statements: str) -> list[Step]:
        return [Step(session, Form.SIMPLE, Ending.SYNC, literal(sql)) for sql in statements]

    def send(self, statements: list[str], endings: list[Ending]) -> list[Step]:
        forms = self.dice.choice([[Form.SIMPLE], [Form.SIMPLE], list(Form)[1:], [Form.UNNAMED], [Form.PREPARED], [Form.BOUND]])
        return [Step('A', self.dice.choice(forms), self.dice.choice(endings) if number < len(statements) else Ending.SYNC, sql)
                for number, sql in enumerate(statements, 1)]

    def any_transaction(self) -> list[Step]:
        dice, make = self.dice, self.make
        if dice.chance(0.3):
            return self.send([make.any() for _ in range(dice.choice((1, 1, 3)))], [Ending.SYNC, Ending.PIPE])
        if dice.chance(0.04):
            return self.plain('A', *make.procedure())
        if self.level == READ_COMMITTED and dice.chance(0.08):
            return self.concurrent()
        parts = [[make.any()] for _ in range(dice.choice((1, 2, 2, 3, 4, 6)))]
        if dice.chance(0.25):
            parts.insert(dice.randint(0, len(parts)), make.pattern())
        if self.changes_schema and dice.chance(0.25):
            parts.insert(dice.randint(0, len(parts)), make.schema_change())
        return self.transaction([sql for part in parts for sql in part])

    def transaction(self, body: list[str]) -> list[Step]:
        """An implicit transaction, a block, or a transaction for each statement."""
        dice = self.dice
        if dice.chance(0.3):
            return self.send(body, dice.choice([[Ending.MORE], [Ending.MORE], [Ending.MORE, Ending.FLUSH], [Ending.SYNC]]))
        for name in ('one', 'two'):
            if dice.chance(0.3):
                start = dice.randrange(len(body))
                end = dice.randint(start + 1, len(body))
                last = dice.choice([[f'ROLLBACK TO {name}'], [self.make.failure(), f'ROLLBACK TO {name}'], [f'RELEASE {name}'], []])
                body = [*body[:start], f'SAVEPOINT {name}', *body[start:end], *last, *body[end:]]
        begin = f'BEGIN ISOLATION LEVEL {dice.choice(LEVELS)}' if dice.chance(0.3) else 'BEGIN'
        endings = dice.choice([[Ending.SYNC], [Ending.SYNC], [Ending.PIPE], [Ending.MORE], list(Ending)])
        steps = self.send([begin, *body, 'COMMIT' if dice.chance(0.92) else 'ROLLBACK'], endings)
        # After an error the server may have skipped the end of the block.
        return steps + self.plain('A', 'ROLLBACK') * (len(endings) > 1 or Ending.MORE in endings)

    def concurrent(self) -> list[Step]:
        """The second session updates a row during the first one's transaction, and either may have to wait."""
        make = self.make
        update = f'UPDATE {make.table.name} SET n = n + 1 WHERE {make.by_key()}'
        first, second = make.write(), make.one_of((2, make.update), (1, make.delete), (1, make.update_key), (1, make.upsert))
        if self.dice.chance(0.5):
            return [*self.send(['BEGIN', first], [Ending.SYNC]), *self.plain('B', update), *self.send([second, 'COMMIT'], [Ending.SYNC])]
        body = self.dice.choice([[second], ['BEGIN', first, second, 'COMMIT']])
        return [*self.plain('B', 'BEGIN', update), *self.send(body, [Ending.SYNC]), *self.plain('B', 'COMMIT')]
