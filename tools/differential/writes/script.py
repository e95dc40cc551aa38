"""A script and its text form.

    setup: CREATE TABLE t (id int PRIMARY KEY, n int) /*distdb: WITH (partitions = 3)*/
    round: read committed
    A: BEGIN
    B: UPDATE t SET n = n + 1

A round sets the isolation level of all sessions, and commits at its end whatever is still open. Only the named server runs
the text in a comment that begins with `distdb:` or `postgres:`. `COPY … FROM STDIN` takes its lines from a comment
such as `/*data: 1,2;3,4*/`. A script stays valid when any of its lines are left out.
"""
import re
from dataclasses import dataclass, field

SESSIONS = ('A', 'B', 'C')
READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE = LEVELS = ('read committed', 'repeatable read', 'serializable')


@dataclass(frozen=True)
class Step:
    session: str
    sql: str

    def __str__(self) -> str:
        return f'{self.session}: {self.sql}'


@dataclass
class Round:
    level: str
    steps: list[Step] = field(default_factory=list)


@dataclass
class Script:
    setup: list[str]
    rounds: list[Round]

    def lines(self) -> list[str]:
        lines = [f'setup: {sql}' for sql in self.setup]
        for each in self.rounds:
            lines += [f'round: {each.level}', *map(str, each.steps)]
        return lines


def parse(lines: list[str]) -> Script:
    script = Script([], [])
    for line in map(str.strip, lines):
        if not line or line.startswith('#'):
            continue
        label, _, text = line.partition(': ')
        if label == 'setup' and not script.rounds:
            script.setup.append(text)
        elif label == 'round' and text in LEVELS:
            script.rounds.append(Round(text))
        elif label in SESSIONS and script.rounds:
            script.rounds[-1].steps.append(Step(label, text))
        else:
            raise ValueError(f'expected `setup: SQL` lines, then `round: LEVEL` and `A: SQL` lines, but found: {line}')
    return script


def copy_data(sql: str) -> str:
    return ''.join(f'{line}\n' for data in re.findall(r'/\*data: (.*?)\*/', sql) for line in data.split(';'))


def text_for(server: str, sql: str) -> str:
    return re.sub(rf'/\*{server}:(.*?)\*/', r'\1', sql)
