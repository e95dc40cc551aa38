"""Runs a round on distdb and records what happened: each statement's outcome, and when it began and ended.

A statement that waits is left waiting while the other sessions go on. A second one is cancelled, because two that wake up
together would race. After an error the session rolls back to its savepoint, or else gives up its transaction.
"""
from dataclasses import dataclass, field

from .script import SESSIONS, Round, Step
from .server import Outcome, Server

CONFLICT, DEADLOCK, CANCELLED = '40001', '40P01', '57014'


@dataclass(eq=False)
class Event:
    step: Step
    # Its transaction, which all statements from BEGIN to COMMIT share.
    transaction: list['Event'] = field(repr=False)
    # How many statements had ended when it began, and when it ended. The two differ if it has waited.
    began: int
    ended: int = -1
    outcome: Outcome = field(default_factory=Outcome)
    was_cancelled: bool = False
    # Whether another statement was waiting when it began, or began while it was waiting.
    has_overlapped: bool = False

    def is_aborted(self) -> bool:
        """Whether it failed because of another transaction, in a way that PostgreSQL need not repeat."""
        return self.outcome.sqlstate in (CONFLICT, DEADLOCK) or (self.was_cancelled and self.outcome.sqlstate == CANCELLED)

    def is_commit(self) -> bool:
        return self is self.transaction[-1] and not self.outcome.sqlstate and self.outcome.tag != 'ROLLBACK'

    def is_control(self) -> bool:
        return self.step.sql.startswith(('BEGIN', 'COMMIT', 'ROLLBACK', 'SAVEPOINT'))

    def __str__(self) -> str:
        wait = f' (waited since {self.began})' if self.began < self.ended else ''
        return f'{self.ended}. {self.step}{wait} => {self.outcome}'


class Recorder:
    def __init__(self, server: Server, steps: list[Step]) -> None:
        self.server = server
        self.pending = [*steps, *(Step(name, 'COMMIT') for name in SESSIONS)]
        self.events: list[Event] = []
        self.waiting: Event | None = None
        self.transactions: dict[str, list[Event]] = {}
        # The sessions that skip the remaining steps of a transaction that has failed.
        self.skipping: set[str] = set()

    def run(self) -> list[Event]:
        while self.pending or self.waiting:
            step = next((it for it in self.pending if not self.waiting or it.session != self.waiting.step.session), None)
            if step is None:
                assert self.waiting
                # The session that it waited for has ended, but its locks may be released a moment later.
                event, self.waiting = self.waiting, None
                self.end(event)
                continue
            self.pending.remove(step)
            if self.applies(step):
                self.advance(step)
        return self.events

    def has_savepoint(self, name: str) -> bool:
        return any(event.outcome.tag == 'SAVEPOINT' for event in self.transactions[name])

    def applies(self, step: Step) -> bool:
        is_open = self.server.sessions[step.session].is_in_transaction()
        if step.session in self.skipping:
            if step.sql in ('COMMIT', 'ROLLBACK'):
                self.skipping.remove(step.session)
            return False
        if step.sql.startswith('ROLLBACK TO'):
            return is_open and self.has_savepoint(step.session)
        if step.sql.startswith(('COMMIT', 'ROLLBACK', 'SAVEPOINT')):
            return is_open
        return not (is_open and step.sql.startswith('BEGIN'))

    def start(self, step: Step) -> Event:
        session = self.server.sessions[step.session]
        if not session.is_in_transaction():
            self.transactions[step.session] = []
        event = Event(step, self.transactions[step.session], len(self.events))
        event.transaction.append(event)
        session.start(step.sql)
        return event

    def advance(self, step: Step) -> None:
        session, earlier = self.server.sessions[step.session], self.waiting
        event = self.start(step)
        is_blocked = bool(self.server.settle(session))
        if earlier is None:
            self.waiting = event if is_blocked else None
            if not is_blocked:
                self.end(event)
            return
        earlier.has_overlapped = event.has_overlapped = True
        other = self.server.sessions[earlier.step.session]
        if is_blocked:
            event.was_cancelled = True
            session.cancel()
        # Only the end of a transaction, or of a part of it, wakes a waiter. If the waiter has ended without that, or as the
        # victim of a deadlock, it has made way for this statement and comes first.
        releases = bool(session.outcome.sqlstate) or step.sql.startswith(('COMMIT', 'ROLLBACK'))
        if not releases and not self.server.settle(other):
            self.waiting = None
            self.end(earlier)
        self.end(event)
        if releases and not self.server.settle(other):
            self.waiting = None
            self.end(earlier)

    def end(self, event: Event) -> None:
        name = event.step.session
        session = self.server.sessions[name]
        event.outcome, event.ended = session.finish(), len(self.events)
        self.events.append(event)
        if event.outcome.sqlstate and session.is_in_transaction() and not event.step.sql.startswith('ROLLBACK'):
            goes_on = self.has_savepoint(name) and not event.is_aborted()
            if not goes_on:
                self.skipping.add(name)
            self.end(self.start(Step(name, 'ROLLBACK TO s' if goes_on else 'ROLLBACK')))


def record(distdb: Server, played: Round) -> list[Event]:
    distdb.set_level(played.level)
    return Recorder(distdb, played.steps).run()
