"""Where distdb may differ from PostgreSQL, or from itself without shortcuts."""
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from .script import Step
from .server import POSTGRES, Trace
from .session import Result

SCHEMA_CHANGE = r'\b(CREATE|ALTER|DROP|TRUNCATE|REFRESH|REINDEX|GRANT|REVOKE|COMMENT|REASSIGN|ANALYZE)\b'
# The grammar's routines with effects are named action1, procedure2 and so on.
WRITE_OR_LOCK = rf'{SCHEMA_CHANGE}|\b(INSERT|UPDATE|DELETE|MERGE|STDIN|LOCK|SHARE|CALL|EXECUTE|action\d+)\b|advisory'


@dataclass
class Mismatch:
    """A step for which distdb, whose trace this is, did not give the expected result."""
    steps: list[Step]
    trace: Trace
    index: int
    expected: Result
    postgres_version: int

    @property
    def found(self) -> Result:
        return self.trace.results[self.index]

    @property
    def step(self) -> Step:
        return self.steps[self.index]

    def own(self) -> list[int]:
        return [it for it in self.trace.transactions[self.index] if it <= self.index]

    def concurrent(self) -> list[int]:
        """The earlier steps of the other session's transactions that overlap this one."""
        start = self.own()[0]
        return [it for it in range(self.index)
                if self.steps[it].session != self.step.session and (self.trace.transactions[it][-1] > start or self.stays_open(it))]

    def ended_meanwhile(self) -> list[int]:
        return [it for it in self.concurrent() if self.trace.transactions[it][-1] < self.index and not self.stays_open(it)]

    def stays_open(self, index: int) -> bool:
        return self.trace.results[self.trace.transactions[index][-1]].status in ('T', 'E')

    def has(self, indexes: list[int], pattern: str) -> bool:
        return any(re.search(pattern, self.steps[it].sql) for it in indexes)

    def is_implicit(self) -> bool:
        return len(self.trace.transactions[self.index]) > 1 and not self.has(self.own(), '^BEGIN')


def is_same_refusal(found: Result, expected: Result) -> bool:
    """SQL leaves open which of several violations of constraints, types and policies is reported."""
    def is_refusal(result: Result) -> bool:
        return result.sqlstate[:2] in ('22', '23', '44', 'P0') or 'violates row-level security' in result.message
    return is_refusal(found) and is_refusal(expected) and found.status == expected.status


# After a difference of these two lists the servers may hold different data, so their comparison ends.
# Depending on how it ran, a read can conflict with a change of a column that it has not returned.
FROM_BOTH: dict[str, Callable[[Mismatch], bool]] = {
    'a transaction fails with 40001 after a concurrent write (transactions.md)': lambda it:
        it.found.sqlstate == '40001' and it.has(it.ended_meanwhile(), WRITE_OR_LOCK)
        and (it.has(it.own(), WRITE_OR_LOCK) or it.has(it.concurrent(), SCHEMA_CHANGE)),
}
FROM_POSTGRES: dict[str, Callable[[Mismatch], bool]] = {
    'schema changes, LOCK and cursors take other locks (locks.md)': lambda it:
        it.found.sqlstate == '57014' and it.has(it.own() + it.concurrent(), f'{SCHEMA_CHANGE}|^LOCK|^DECLARE.*FOR UPDATE'),
    'a transaction can use a label that it has added to an enum (types.md)': lambda it:
        it.expected.sqlstate == '55P04',
    'an open cursor forbids only changes of columns, indexes and constraints (transactions.md)': lambda it:
        'active queries' in it.expected.message
        and (bool(it.found.sqlstate) or not re.search(r'^TRUNCATE|^CREATE|^DROP| ADD |DROP column', it.step.sql)),
    'a concurrent index build can share its implicit transaction (transactions.md)': lambda it:
        it.expected.sqlstate == '25001' and 'CONCURRENTLY' in it.step.sql and it.is_implicit(),
    'as in PostgreSQL 18, a procedure cannot end the transaction of earlier statements (transactions.md)': lambda it:
        it.postgres_version < 18 and it.found.sqlstate == '2D000' and len(it.trace.transactions[it.index]) > 1,
    'as in PostgreSQL 18, a pipeline is a transaction block after its first statement (transactions.md)': lambda it:
        it.postgres_version < 18 and it.expected.sqlstate == '25P01' and it.step.sql.startswith(('LOCK', 'DECLARE')) and it.is_implicit(),
    'as in PostgreSQL 15, index builds and materialized views keep the search path': lambda it:
        it.postgres_version >= 17 and it.expected.sqlstate in ('42883', '42P01') and not it.found.sqlstate
        and bool(re.search(r'REFRESH|CREATE (UNIQUE|INDEX)|REINDEX|ANALYZE', it.step.sql)),
    'GRANT ALL omits MAINTAIN (sql.md)': lambda it:
        it.postgres_version >= 17 and it.found.sqlstate == '42501' and it.step.sql.startswith(('REINDEX', 'REFRESH')),
    'a replaced view can drop the length or precision of a column (schema.md)': lambda it:
        bool(re.match(r'cannot change data type of view column .* from .*\(.* to [^(]*$', it.expected.message)),
    'PostgreSQL finds no collation for a constant in a generated column': lambda it:
        it.expected.sqlstate == '42P22' and 'GENERATED' in it.step.sql,
}


def documented(mismatch: Mismatch, reference: str) -> str | None:
    differences = FROM_BOTH | FROM_POSTGRES if reference == POSTGRES else FROM_BOTH
    return next((name for name, applies in differences.items() if applies(mismatch)), None)


def other_orders(mismatch: Mismatch, order: list[int]) -> Iterator[list[int]]:
    """Orders of the steps in which the reference may have to run them, to give all of distdb's results.

    A write, a lock or a concurrent schema change moves distdb's snapshot forward if the transaction's earlier reads still hold
    (transactions.md). The transaction then acts as if it had begun there. One that PostgreSQL refuses as not serializable,
    or for a changed row that DO NOTHING leaves alone, must give the same results when it runs without interruption.
    """
    def gathered(moved: list[int], at: int) -> list[int]:
        return [it for index in order for it in (moved if index == at else [] if index in moved else [index])]

    own, concurrent = mismatch.own(), mismatch.concurrent()
    if not concurrent:
        return
    for index in own[1:]:
        if mismatch.has([index], WRITE_OR_LOCK) or mismatch.has(concurrent, SCHEMA_CHANGE):
            yield gathered([it for it in own if it <= index], index)
    if 'read/write dependencies' in mismatch.expected.message or (mismatch.expected.sqlstate == '40001' and 'DO NOTHING' in mismatch.step.sql):
        yield gathered(mismatch.trace.transactions[mismatch.index], own[0])
