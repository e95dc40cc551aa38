"""Makes a script from a seed: a schema, and rounds in which one to three sessions interleave their transactions."""
import re

from .schema import Dice, Schema
from .script import LEVELS, READ_COMMITTED, SERIALIZABLE, SESSIONS, Round, Script, Step
from .statements import Statements

ROUNDS = 10


class Generator:
    def __init__(self, seed: int, skipped: str | None = None) -> None:
        self.dice, self.skipped = Dice(seed), skipped
        self.schema = Schema(self.dice)
        self.statements = Statements(self.dice, self.schema)

    def script(self) -> Script:
        rounds = [self.round() for _ in range(ROUNDS)]
        return Script(self.schema.statements([step.sql for each in rounds for step in each.steps]), rounds)

    def round(self) -> Round:
        level = self.dice.choices(LEVELS, [3, 2, 1])[0]
        names = SESSIONS[:self.dice.choice([1, 2, 2, 2, 2, 3])]
        self.statements.begin_round(len(names) > 1)
        queues = {name: self.transaction(level) for name in names}
        if len(names) == 1:
            queues['A'] += [sql for _ in range(3) for sql in self.transaction(level)]
        steps = []
        while queues:
            # A commit is put off, so that other sessions run into its locks.
            weights = [1 if queue[0] in ('COMMIT', 'ROLLBACK') else 12 for queue in queues.values()]
            name = self.dice.choices(list(queues), weights)[0]
            count = 2 if queues[name][0] == 'BEGIN' else 1
            steps += [Step(name, sql) for sql in queues[name][:count]]
            queues[name] = queues[name][count:]
            if not queues[name]:
                del queues[name]
        return Round(level, [step for step in steps if not (self.skipped and re.search(self.skipped, step.sql))])

    def transaction(self, level: str) -> list[str]:
        if self.dice.chance(0.15 if self.statements.is_concurrent else 0.5):
            is_batch = not self.statements.is_concurrent and self.dice.chance(0.1)
            return [self.statements.batches() if is_batch else self.statement(level)]
        body = [self.statement(level) for _ in range(self.dice.randint(1, 3))]
        if self.dice.chance(0.1):
            body.insert(self.dice.randrange(len(body)), f'DECLARE c CURSOR FOR {self.statements.query()}')
            body.append('FETCH ALL c')
        # A serial order cannot explain an error that a row outside the snapshot has caused, so there an error ends all.
        if self.dice.chance(0.3) and not (level == SERIALIZABLE and self.statements.is_concurrent):
            place = self.dice.randrange(len(body))
            body.insert(place, 'SAVEPOINT s')
            if self.dice.chance(0.5):
                body.insert(self.dice.randint(place + 2, len(body)), 'ROLLBACK TO s')
        return ['BEGIN', *body, 'COMMIT' if self.dice.chance(0.85) else 'ROLLBACK']

    def statement(self, level: str) -> str:
        make = self.statements
        is_current = level == READ_COMMITTED or not make.is_concurrent
        return make.one_of(
            (24, make.write), (5, make.read), (2, make.call), (2, make.copy),
            (5 if make.is_concurrent else 1, lambda: make.lock(is_current)),
            (4, lambda: make.block(is_current)), (1 if make.is_concurrent else 4, lambda: make.definition(is_current)))
