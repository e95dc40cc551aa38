"""A script and its text form. Each line has a session, a form, an ending and a statement:

    A prepared flush: SELECT n FROM t WHERE id = ${1}
    B simple sync: UPDATE t SET n = n + 1
    A unnamed more: CREATE VIEW v AS SELECT 1
    A unnamed sync: INSERT INTO t VALUES (${2}, ${'x'})

`${…}` is a parameter, or a literal in a simple query. The comments `/*on: …*/`, `/*off: …*/`, `/*distdb: …*/` and
`/*postgres: …*/` hold text for those servers only, and `/*data: …*/` the lines of a COPY.
A script stays valid when any of its lines are left out.
"""
import re
from dataclasses import dataclass, replace
from enum import Enum

SESSIONS = ('A', 'B')
PARAMETER = re.compile(r'\$\{(.*?)\}')


class Form(Enum):
    SIMPLE = 'simple'
    # Parse, Bind, Describe and Execute of the unnamed statement.
    UNNAMED = 'unnamed'
    # A named statement that the session parses once, with and without Describe.
    PREPARED = 'prepared'
    BOUND = 'bound'
    # A named portal. A SELECT is suspended after its first row, and then resumed.
    PORTAL = 'portal'


class Ending(Enum):
    # The next statement follows in the same simple query, or before the same Sync.
    MORE = 'more'
    # The client waits for the results, and the implicit transaction stays open.
    FLUSH = 'flush'
    # A Sync or the end of a simple query, after which the client does or does not wait.
    SYNC = 'sync'
    PIPE = 'pipe'


@dataclass(frozen=True)
class Step:
    session: str
    form: Form
    ending: Ending
    sql: str

    def __str__(self) -> str:
        return f'{self.session} {self.form.value} {self.ending.value}: {self.sql}'


def is_script(lines: list[str]) -> bool:
    """Tells these scripts from those of `--writes`."""
    return any(re.match(r'\s*\w+ \w+ \w+: ', line) for line in lines)


def parse(lines: list[str]) -> list[Step]:
    steps = []
    for line in map(str.strip, lines):
        if not line or line.startswith('#'):
            continue
        match = re.fullmatch(r'(\w+) (\w+) (\w+): (.+)', line)
        if not match or match[1] not in SESSIONS:
            raise ValueError(f'expected a line such as `A simple sync: SQL`, but found: {line}')
        steps.append(Step(match[1], Form(match[2]), Ending(match[3]), match[4]))
    return normalize(steps)


def normalize(steps: list[Step]) -> list[Step]:
    """Replaces the endings that the following steps make impossible."""
    normal = []
    for index, step in enumerate(steps):
        following = next((it for it in steps[index + 1:] if it.session == step.session), None)
        ending, is_simple = step.ending, step.form is Form.SIMPLE
        if not following or steps[index + 1].session != step.session:
            ending = {Ending.MORE: Ending.FLUSH, Ending.PIPE: Ending.SYNC}.get(ending, ending)
        changes_protocol = not following or (following.form is Form.SIMPLE) != is_simple
        if (changes_protocol and ending is not Ending.PIPE) or (is_simple and ending is Ending.FLUSH):
            ending = Ending.SYNC
        normal.append(replace(step, ending=ending))
    return normal


def without(steps: list[Step], dropped: set[int]) -> list[Step]:
    """The ending of a dropped step passes to the step before it, so that transactions do not merge."""
    kept: list[Step] = []
    for index, step in enumerate(steps):
        if index not in dropped:
            kept.append(step)
            continue
        last = next((it for it in reversed(range(len(kept))) if kept[it].session == step.session), None)
        if last is not None and kept[last].ending in (Ending.MORE, Ending.FLUSH) and step.ending is not Ending.MORE:
            kept[last] = replace(kept[last], ending=step.ending)
    return normalize(kept)
