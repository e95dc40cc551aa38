"""Asks PostgreSQL for a schedule that gives the outcomes and tables of a round on distdb."""
import re
from collections import Counter
from dataclasses import dataclass

from .history import CONFLICT, Event
from .schedules import Action, Schedule, schedules
from .script import READ_COMMITTED
from .server import Difference, Row, Server, Session

IMPLICIT_MODES = ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')

Contents = dict[str, tuple[Row, ...]]


class Undecided(Exception):
    """The round has met a documented difference or an unspecified order, so PostgreSQL cannot judge it."""


@dataclass
class Mismatch:
    # How many actions of the schedule have run; the comparison of the tables counts as one.
    length: int
    problem: Difference | Undecided


class Oracle:
    def __init__(self, postgres: Server, setup: list[str]) -> None:
        self.postgres, self.setup = postgres, setup
        self.setup_outcomes = postgres.reset(setup)
        # All that the script has run so far. The catalog would not show the constraints of a failed transaction.
        self.statements = list(setup)
        self.accepted: list[tuple[str, Schedule]] = []
        # The statement that each process of PostgreSQL has begun last.
        self.latest: dict[int, Event] = {}

    def explain(self, events: list[Event], level: str, contents: Contents) -> None:
        """Leaves PostgreSQL in the state after the round, or raises what stands in the way."""
        self.statements += [event.step.sql for event in events]
        dead_ends: list[Schedule] = []
        mismatches: list[Mismatch] = []
        for schedule in schedules(events, level):
            if any(schedule[:len(dead)] == dead for dead in dead_ends):
                continue
            if mismatches:
                self.rewind()
            mismatch = self.play(schedule, level) or self.compare_tables(schedule, contents)
            if mismatch is None:
                self.accepted.append((level, schedule))
                return
            dead_ends.append(schedule[:mismatch.length])
            mismatches.append(mismatch)
        raise max(mismatches, key=lambda it: (isinstance(it.problem, Undecided), it.length)).problem

    def rewind(self) -> None:
        self.postgres.reset(self.setup)
        for level, schedule in self.accepted:
            if self.play(schedule, level):
                raise Undecided('PostgreSQL does not repeat an earlier round')

    def compare_tables(self, schedule: Schedule, found: Contents) -> Mismatch | None:
        expected = self.postgres.contents()
        if expected.keys() != found.keys():
            return Mismatch(len(schedule) + 1, Difference('tables', f'distdb has {list(found)}, PostgreSQL {list(expected)}'))
        for table, rows in expected.items():
            if rows != found[table]:
                missing, extra = Counter(rows) - Counter(found[table]), Counter(found[table]) - Counter(rows)
                detail = f'{table} lacks {list(missing.elements())} and has the extra rows {list(extra.elements())}'
                return Mismatch(len(schedule) + 1, Difference('rows', detail))
        return None

    def play(self, schedule: Schedule, level: str) -> Mismatch | None:
        self.postgres.set_level(level)
        for length, action in enumerate(schedule, 1):
            if problem := self.act(action, level):
                has_waited = any(event.began < event.ended for event, _ in schedule[:length + 1])
                if has_waited and 'SKIP LOCKED' in action.event.step.sql:
                    problem = Undecided('a statement that has waited may hold other row locks')
                return Mismatch(length, problem)
        return None

    def act(self, action: Action, level: str) -> Difference | Undecided | None:
        event, session = action.event, self.postgres.sessions[action.event.step.session]
        if event.is_aborted():
            if not action.is_start and session.is_in_transaction():
                session.run('ROLLBACK')
            return None
        if action.is_start:
            self.latest[session.pid] = event
            session.start(event.step.sql)
        blockers = self.postgres.settle(session)
        if action.is_start:
            return None
        if blockers:
            return self.judge_wait(event, session, blockers)
        expected = session.outcome
        if expected.agrees_with(event.outcome):
            return None
        is_foreign_key = expected.sqlstate == '23503' or (expected.sqlstate == CONFLICT and ' ONLY "' in expected.message)
        is_concurrent = any(other.ended - one.ended > 1 for one, other in zip(event.transaction, event.transaction[1:]))
        if level != READ_COMMITTED and is_foreign_key and is_concurrent:
            return Undecided('foreign keys in distdb see rows that are newer than the snapshot')
        if event.outcome.sqlstate == '55006' and not expected.sqlstate:
            return Undecided('distdb keeps a check pending for every row with a deferred unique key, which prevents DDL')
        if expected.sqlstate == '55006' and any(it.outcome.tag == 'DECLARE CURSOR' for it in event.transaction):
            return Undecided('under a cursor distdb allows DDL that changes no column, index or constraint')
        if expected.sqlstate == '55006' and self.may_be_pending_null_key(expected.message):
            return Undecided('distdb keeps no check pending for a foreign key that is NULL, so it allows DDL')
        kind = f'{event.outcome.sqlstate or "success"} instead of {expected.sqlstate or "success"}'
        return Difference(kind if event.outcome.sqlstate or expected.sqlstate else 'result', f'{event}, PostgreSQL: {expected}')

    def may_be_pending_null_key(self, message: str) -> bool:
        """Whether PostgreSQL refuses DDL for the pending events of a table that has been given a deferred foreign key.

        The failure has undone the rows, so their keys are unknown. `tests/sql/pending_checks.slt` covers those that are not NULL.
        """
        table = re.search(r'"(\w+)" because it has pending trigger events', message)
        return table is not None and any(
            re.search(rf'ALTER TABLE {table[1]} ADD [^;]*FOREIGN KEY [^;]*INITIALLY DEFERRED', sql) for sql in self.statements)

    def judge_wait(self, event: Event, session: Session, blockers: list[Session]) -> Difference | Undecided:
        """PostgreSQL still waits where distdb has answered."""
        if any(blocker.is_running for blocker in blockers):
            return Undecided('the order in which a waiting statement takes its locks is unspecified')
        if self.waits_for_unwritten_table(session):
            return Undecided('distdb locks a table only when it changes or locks a row')
        if event.outcome.sqlstate:
            for other in self.postgres.sessions.values():
                if not other.is_running and other.is_in_transaction():
                    other.run('COMMIT')
            if self.postgres.settle(session) or session.outcome.sqlstate:
                return Undecided('a statement that fails in any case need not wait first')
        return Difference('missing wait', f'{event}, PostgreSQL waits')

    def waits_for_unwritten_table(self, session: Session) -> bool:
        """Whether the wait is for a table lock of a query, or of a write that may have changed no row of that table."""
        def has_written(pid: str, table: str) -> bool:
            event = self.latest[int(pid)]
            so_far = event.transaction[:event.transaction.index(event) + 1]
            return not any(it.step.sql.startswith('ROLLBACK') for it in so_far) and any(
                re.match(rf'(INSERT INTO|UPDATE|DELETE FROM|COPY) {table} ', it.step.sql) and re.search(r' [1-9]', it.outcome.tag)
                for it in so_far)

        pairs = self.postgres.observer.rows(
            'SELECT relation::regclass, wanted.pid, wanted.mode, held.pid, held.mode '
            'FROM pg_locks wanted JOIN pg_locks held USING (locktype, database, relation) '
            f"WHERE wanted.pid = {session.pid} AND NOT wanted.granted AND locktype = 'relation' "
            'AND held.granted AND held.pid = ANY (pg_blocking_pids(wanted.pid))')
        return bool(pairs) and all(
            any(mode in IMPLICIT_MODES and not has_written(pid, table) for pid, mode in ((waiter, wanted), (holder, held)))
            for table, waiter, wanted, holder, held in pairs)
