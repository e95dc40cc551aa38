"""Decides whether distdb's stream is PostgreSQL's, apart from the order within each statement."""
import itertools
import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field, replace

from shortcuts.script import Step
from writes.server import Difference

from .messages import COMMIT, LONG, UNCHANGED, Change, Row
from .server import BORDER, Stream
from .subscriber import Applied, Index, apply, in_cycles

# Statements that a trigger runs for one row write values such as `origin#1` and `origin#2`.
ORIGIN = re.compile(r'(.+)#\d')
SHOWN_MAX = 12


@dataclass
class Statement:
    step: int
    changes: list[Change] = field(default_factory=list)
    # The tables and columns that a later statement of its transaction adds or drops.
    altered: set[tuple[str, str]] = field(default_factory=set)

    def without_altered(self, change: Change) -> Change:
        if not self.altered:
            return change
        old, new = (tuple(it for it in row if (change.table, it[0]) not in self.altered) for row in (change.old, change.new))
        return replace(change, old=old, new=new, identity=tuple(it for it in change.identity if (change.table, it) not in self.altered))


def as_of_commit(transaction: list[Statement], steps: list[Step]) -> list[Statement]:
    """distdb sends a transaction with the definitions that hold after it, and so nothing of a table that it drops."""
    altered, dropped = set[tuple[str, str]](), set[str]()
    for statement in reversed(transaction):
        statement.altered = set(altered)
        statement.changes = [statement.without_altered(it) for it in statement.changes if it.table not in dropped]
        altered.update(re.findall(r'^ALTER TABLE (\w+) (?:ADD|DROP) COLUMN (?:IF (?:NOT )?EXISTS )?(\w+)', steps[statement.step].sql))
        dropped.update(re.findall(r'^DROP TABLE (\w+)', steps[statement.step].sql))
    transaction = [it for it in transaction if it.changes]
    return transaction and [*transaction, Statement(transaction[-1].step, [COMMIT])]


def statements_of(changes: list[Change], steps: list[Step], has_messages: bool) -> list[Statement]:
    """Cuts PostgreSQL's stream at its borders. A commit and an immediate message each count as a statement."""
    statements, transaction = list[Statement](), [Statement(0)]
    for change in changes:
        step = transaction[-1].step
        if change.table == BORDER:
            transaction.append(Statement(int(change.new[0][1] or step)))
        elif change == COMMIT:
            statements += as_of_commit(transaction, steps)
            transaction = [Statement(0)]
        elif change.kind == 'immediate message':
            statements += [Statement(statements[-1].step if statements else 0, [change])] * has_messages
        elif change.kind != 'message' or has_messages:
            transaction[-1].changes.append(change)
    return statements


def listed(title: str, changes: list[Change]) -> str:
    lines = [*map(str, changes[:SHOWN_MAX]), *([f'and {len(changes) - SHOWN_MAX} more'] if len(changes) > SHOWN_MAX else [])]
    return '\n  '.join([f'\n{title}:', *(lines or ['nothing'])])


def by_table(changes: list[Change]) -> dict[str, list[Change]]:
    tables = defaultdict(list)
    for change in changes:
        if change.kind in ('insert', 'update', 'delete', 'truncate'):
            tables[change.table].append(change)
    return tables


def by_origin(changes: list[Change]) -> dict[str, list[Change]]:
    origins = defaultdict(list)
    for change in changes:
        for _, value in change.new or change.old:
            if value and (match := ORIGIN.fullmatch(value)):
                origins[match[1]].append(change)
    return origins


def without_long_values(change: Change) -> Change:
    return replace(change, new=tuple((name, UNCHANGED if value and value.startswith(LONG) else value) for name, value in change.new))


def is_delete_of(found: Change, update: Change) -> bool:
    return (found.kind, update.kind, found.table) == ('delete', 'update', update.table) and found.key() == update.key()


def insert_of(update: Change) -> Change:
    return replace(update, kind='insert', old_kind='', old=())


def until_commit(changes: list[Change]) -> list[Change]:
    return list(itertools.takewhile(lambda it: it != COMMIT, changes))


def kind_of(found: list[Change], expected: list[Change]) -> str:
    """Names the fault by the rest of the transaction."""
    surplus, missing = Counter(found) - Counter(expected), Counter(expected) - Counter(found)
    if any(insert_of(it) in surplus for it in missing if it.kind == 'update') and all(it.kind != 'insert' for it in missing):
        return 'split'
    return {(False, False): 'order', (False, True): 'missing', (True, False): 'surplus'}.get((bool(surplus), bool(missing)), 'other changes')


class Judge:
    """Follows one stream through a script."""

    def __init__(self, stream: Stream, indexes: dict[str, list[Index]], counts: Counter[str]) -> None:
        self.stream, self.indexes, self.counts = stream, indexes, counts
        self.tables: dict[str, Counter[Row]] = defaultdict(Counter)

    def compare(self, found: list[Change], theirs: list[Change], steps: list[Step]) -> None:
        statements, place = statements_of(theirs, steps, self.stream.has_messages), 0
        for number, statement in enumerate(statements):
            applied = {table: apply(self.tables[table], self.indexes[table], changes) for table, changes in by_table(statement.changes).items()}
            where = f'{self.stream}, at or after step {statement.step + 1}'
            if (ours := self.match(found, place, statement, applied)) is None:
                rests = until_commit(found[place:]), until_commit([it for later in statements[number:] for it in later.changes])
                kind = kind_of(*([without_long_values(it) for it in rest] for rest in rests))
                raise Difference(kind, f'{where}, up to the commit{listed("distdb", rests[0])}{listed("PostgreSQL", rests[1])}')
            if problem := self.problem_of_order(ours, statement, applied):
                raise Difference(problem[0], f'{where}: {problem[1]}{listed("distdb", ours)}{listed("PostgreSQL", statement.changes)}')
            self.tables.update({table: it.rows for table, it in applied.items()})
            self.counts.update(f'{change.kind}s compared' for change in statement.changes)
            place += len(ours)
        if found[place:]:
            raise Difference('surplus', f'{self.stream}, at the end{listed("distdb", found[place:])}')

    def match(self, found: list[Change], place: int, statement: Statement, applied: dict[str, Applied]) -> list[Change] | None:
        """Returns distdb's changes from `place` on that are those of the statement."""
        expected = [change for it in applied.values() for change, _ in it.changes]
        expected += [it for it in statement.changes if it.kind == 'commit' or 'message' in it.kind]
        # The subscriber does not always have the value that PostgreSQL calls unchanged.
        unknown = {it.table for it in (expected if self.stream.is_current else statement.changes) if UNCHANGED in dict(it.new).values()}

        def comparable(change: Change) -> Change:
            return without_long_values(change) if change.table in unknown else change

        remaining, end = Counter(map(comparable, expected)), place
        splittable = defaultdict(list)
        for table, it in applied.items():
            for update in map(comparable, in_cycles(self.indexes[table], it)):
                splittable[table, update.key()].append(update)
        while remaining:
            if end == len(found):
                return None
            change = comparable(statement.without_altered(found[end]))
            if change not in remaining:
                updates = [it for it in splittable[change.table, change.key()] if it in remaining and is_delete_of(change, it)]
                if not updates:
                    return None
                change = updates[0]
                remaining[insert_of(change)] += 1
                self.counts['updates split in a cycle'] += 1
            remaining[change] -= 1
            if not remaining[change]:
                del remaining[change]
            end += 1
        return [statement.without_altered(it) for it in found[place:end]]

    def problem_of_order(self, ours: list[Change], statement: Statement, applied: dict[str, Applied]) -> tuple[str, str] | None:
        if by_origin(ours) != by_origin(statement.changes):
            return 'order', "a trigger's statements are out of order"
        for table, changes in by_table(ours).items():
            theirs = applied[table]
            # Otherwise the subscriber lacks rows, or has some whose deletes are not published, and would fail in any order.
            if not self.stream.is_current or theirs.unmatched or not theirs.is_unique:
                continue
            mine = apply(self.tables[table], self.indexes[table], changes)
            self.counts['statements applied to the subscriber'] += 1
            self.counts["of them refused in PostgreSQL's order"] += bool(theirs.refused)
            if mine.unmatched:
                return 'subscriber', f'the subscriber has no row for the {mine.unmatched}'
            # A cycle can be split only if deletes are published.
            if mine.refused and (self.stream.has_deletes or not in_cycles(self.indexes[table], theirs)):
                return 'subscriber', f'a unique index of the subscriber refuses the {mine.refused}'
            if mine.rows != theirs.rows and not any(UNCHANGED in dict(row).values() for row in theirs.rows):
                return 'subscriber', 'the subscriber ends with other rows'
        return None
