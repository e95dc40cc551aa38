"""Arranges the grammar's statements into transactions, gives each a form, and interleaves the two sessions."""
import random
import re
from dataclasses import replace

from .grammar import Grammar
from .script import SESSIONS, Ending, Form, Step, normalize

STEPS = 100
KINDS = {'read': 5, 'write': 5, 'call': 2, 'ddl': 3, 'setting': 1, 'utility': 1.5}


class Generator:
    def __init__(self, seed: int, skip: str | None) -> None:
        self.rng = random.Random(seed)
        self.grammar = Grammar(self.rng)
        self.skip = skip
        self.weights = {kind: weight * self.rng.choice((0.3, 1, 2)) for kind, weight in KINDS.items()}
        self.history: dict[str, list[str]] = {'read': [], 'write': [], 'call': []}

    def script(self) -> list[Step]:
        statements = [self.grammar.statement(rule) for rule in ('default_grants', 'create_log')]
        for _ in range(self.rng.randint(1, 2)):
            statements.append(self.grammar.statement('create_table'))
            statements.append(f'INSERT INTO {self.grammar.objects[-1]} {self.grammar.statement("first_rows")}')
        statements += [self.statement(rule) for rule in ('create_routine', 'create') for _ in range(self.rng.randint(2, 7))]
        steps = [Step(SESSIONS[0], Form.SIMPLE, Ending.SYNC, sql) for sql in statements]
        overlap = self.rng.choice((0, 0.2, 0.6))
        while len(steps) < STEPS:
            first, second = SESSIONS if self.rng.random() < 0.8 else reversed(SESSIONS)
            if self.rng.random() < overlap:
                steps += self.interleave(self.transaction(first, ['read', 'read', 'write']), self.transaction(second, ['write']))
            else:
                steps += self.transaction(first, self.rng.choices(list(KINDS), list(self.weights.values()), k=2))
        # PostgreSQL leaves such an index invalid if a later statement of the pipeline fails.
        return normalize([replace(it, ending=Ending.SYNC) if 'CONCURRENTLY' in it.sql else it for it in steps])

    def interleave(self, outer: list[Step], inner: list[Step]) -> list[Step]:
        start = self.rng.randint(1, max(1, len(outer) - 1))
        end, cut = self.rng.randint(start, len(outer)), self.rng.choice((len(inner), self.rng.randint(1, len(inner))))
        steps = outer[:start] + inner[:cut] + outer[start:end] + inner[cut:] + outer[end:]
        if self.rng.random() < 0.5:
            # Both sessions work on one row.
            key = self.rng.randint(1, 4)
            steps = [replace(it, sql=re.sub(r'\bid = \$\{\d\}', f'id = ${{{key}}}', it.sql)) for it in steps]
        return steps

    def transaction(self, session: str, favoured: list[str]) -> list[Step]:
        """An implicit transaction, a block, or a pipeline of statements that each have a Sync."""
        rng, objects = self.rng, self.grammar.objects
        weights = [weight + 20 * favoured.count(kind) for kind, weight in self.weights.items()]
        rules = rng.choices(list(KINDS), weights, k=rng.choice((1, 2, 2, 3, 4, 6)))
        endings = rng.choice(([Ending.MORE], [Ending.MORE], [Ending.MORE, Ending.FLUSH], [Ending.PIPE], [Ending.SYNC], list(Ending)))
        if rng.random() < 0.25:
            for _ in range(rng.randint(0, 3)):
                rules.insert(rng.randint(0, len(rules)), 'in_block')
            # BEGIN can also turn an implicit transaction into a block.
            rules.insert(*rng.choice(((0, 'begin'), (0, 'begin'), (0, 'begin'), (1, 'late_begin'))))
            rules.append('end')
        elif rng.random() < 0.08:
            rules = ['outside_block']
        forms = rng.choice([[Form.SIMPLE], list(Form)[1:], *([it] for it in Form)])
        steps = [Step(session, rng.choice(forms), rng.choice(endings), self.statement(rule)) for rule in rules[:-1]]
        steps.append(Step(session, rng.choice(forms), rng.choice((Ending.SYNC, Ending.SYNC, Ending.PIPE)), self.statement(rules[-1])))
        if steps[-1].sql == 'ROLLBACK':
            self.grammar.objects = objects
        self.grammar.objects = [it for it in self.grammar.objects if it.kind not in ('savepoint', 'cursor')]
        if rules[-1] == 'end':
            # After an error the server may have skipped the end of the block.
            steps.append(Step(session, Form.SIMPLE, Ending.SYNC, 'ROLLBACK'))
        return steps

    def statement(self, rule: str) -> str:
        # Only a repeated text meets a cached plan.
        if (earlier := self.history.get(rule, [])) and self.rng.random() < 0.4:
            sql = self.rng.choice(earlier[-6:])
            if self.rng.random() < 0.5:
                sql = re.sub(r'\$\{[1-4]\}', lambda _: f'${{{self.rng.randint(1, 4)}}}', sql)
            sql = re.sub(r'\$\{\d{3}\}', lambda _: f'${{{self.rng.randint(100, 999)}}}', sql)
        else:
            sql = self.grammar.statement(rule)
        earlier.append(sql)
        return 'SELECT' if self.skip and re.search(self.skip, sql) else sql
