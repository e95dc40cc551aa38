"""Plays a script on one server, and records all that a client can see."""
import itertools
import re
from dataclasses import dataclass, field, replace
from datetime import datetime

from writes.script import text_for

from . import state
from .script import SESSIONS, Ending, Step
from .session import Result, Session

ON, OFF, POSTGRES = 'on', 'off', 'postgres'
# In distdb a lock timeout would itself turn off a shortcut, so its waits are cancelled instead.
OPTIONS = {ON: '', OFF: '-c distdb.shortcuts=off', POSTGRES: '-c lock_timeout=5ms -c jit=off'}
CLOCK_VALUE = re.compile(r'\d{4}-\d\d-\d\d [\d:.]+[+-]\d\d')


class ServerFailure(Exception):
    """A server hangs, has closed a connection or broken the protocol, or has refused one of the tool's own statements."""


@dataclass
class Trace:
    results: list[Result] = field(default_factory=list)
    # For each step, all steps of its transaction.
    transactions: list[list[int]] = field(default_factory=list)
    state: dict[str, Result] = field(default_factory=dict)


class Server:
    def __init__(self, name: str, nodes: list[str]) -> None:
        self.name = name
        options = rf"options='{OPTIONS[name]} -c default_transaction_isolation=repeatable\\ read -c TimeZone=UTC -c app.n=1 -c app.s=a'"
        self.nodes = [f'{node} {options}' for node in nodes]
        self.observer = Session(self.nodes[-1])
        self.version = self.observer.connection.info.server_version // 10000
        self.column('SET lock_timeout = 0')
        self.sessions: dict[str, Session] = {}

    def column(self, sql: str) -> list[str]:
        """For the tool's own statements, which must succeed."""
        result, = self.observer.query(sql)
        if result.sqlstate:
            raise ServerFailure(f'{self.name} answers {result} to {sql}')
        return sorted(row[0] for row in result.rows)

    def is_blocked(self, session: Session) -> bool:
        pids = self.column(f'SELECT unnest(pg_blocking_pids({session.pid}))')
        # An idle session may still be releasing its locks.
        return any(it is not session and not it.is_idle and str(it.pid) in pids for it in self.sessions.values())

    def reset(self) -> None:
        self.column(f'DO $$BEGIN {state.reset_statement(self.column(state.SCHEMAS), self.column(state.ROLES))}; END$$')

    def play(self, steps: list[Step], reads_state: bool) -> Trace:
        trace, packet = Trace(), []
        try:
            self.reset()
            self.column('LISTEN events')
            self.sessions = {name: Session(node, self.is_blocked) for name, node in zip(SESSIONS, itertools.cycle(self.nodes))}
            for step in steps:
                sql = text_for(self.name, step.sql if self.name == POSTGRES else text_for('distdb', step.sql))
                packet.append(replace(step, sql=sql))
                if step.ending in (Ending.SYNC, Ending.FLUSH):
                    trace.results += self.sessions[step.session].exchange(packet)
                    packet = []
            trace.state = self.finish(reads_state)
        except ConnectionError as error:
            raise ServerFailure(f'{self.name}, after {len(trace.results)} steps: {error}') from error
        finally:
            for session in self.sessions.values():
                session.close()
        trace.transactions = transactions_of(steps, trace.results)
        normalize_rows(steps, trace)
        return trace

    def finish(self, reads_state: bool) -> dict[str, Result]:
        results: dict[str, Result] = {}
        for session in self.sessions.values():
            session.query('ROLLBACK')
        for name, session in self.sessions.items():
            if reads_state:
                results.update(zip((f'{name}: {sql}' for sql in state.SESSION_STATE), session.query(*state.SESSION_STATE)))
            # Closing the connection would release locks and temporary objects only while the next script runs.
            session.query('DISCARD ALL')
        # Notifications arrive in the order of their commits, so this one is the last.
        self.column("NOTIFY events, 'end'")
        while 'end' not in self.observer.notifications:
            self.observer.receive()
        self.column('UNLISTEN events')
        notifications, self.observer.notifications = self.observer.notifications, []
        if reads_state:
            results['LISTEN events'] = Result('NOTIFY', rows=[(it,) for it in notifications])
            results.update(zip(state.CATALOG, self.observer.query(*state.CATALOG)))
            for sql, result in results.items():
                if result.sqlstate and self.name == POSTGRES:
                    raise ServerFailure(f'{self.name} answers {result} to {sql}')
            contents = [f'TABLE {table}' for table in self.column(state.TABLES)]
            results.update(zip(contents, self.observer.query(*contents)))
        return {sql: replace(result, types=(), rows=sorted(result.rows)) for sql, result in results.items()}


def transactions_of(steps: list[Step], results: list[Result]) -> list[list[int]]:
    transactions, current = [], dict[str, list[int]]()
    for index, (step, result) in enumerate(zip(steps, results)):
        transactions.append(current.setdefault(step.session, []))
        transactions[-1].append(index)
        if result.status == 'I' or (result.tag in ('COMMIT', 'ROLLBACK', 'DISCARD ALL') and ' TO ' not in step.sql):
            del current[step.session]
    return transactions


def normalize_rows(steps: list[Step], trace: Trace) -> None:
    """Sorts rows that have no order, and numbers the clock values of each transaction, so that only their equality counts."""
    clocks: dict[int, dict[datetime, int]] = {}
    for step, result, transaction in zip(steps, trace.results, trace.transactions):
        seen = clocks.setdefault(transaction[0], {})
        result.rows = [tuple(f'time {seen.setdefault(datetime.fromisoformat(it), len(seen))}' if CLOCK_VALUE.fullmatch(it) else it
                             for it in row) for row in result.rows]
        if not re.search(r'^FETCH|ORDER BY [^)]*$', step.sql):
            result.rows.sort()
