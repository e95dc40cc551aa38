"""Sessions on one server that start a statement, and then tell whether it has finished or waits for a lock."""
import itertools
import select
import time
from dataclasses import dataclass, field

import psycopg
from psycopg.pq import DiagnosticField, ExecStatus, TransactionStatus

from .script import SESSIONS, copy_data, text_for

# A statement that neither ends nor waits for another session within this time hangs.
HANG_SECONDS = 120

Row = tuple[str, ...]


class Difference(Exception):
    """distdb is wrong. Shrinking keeps the `kind`, so that it does not drift to another fault."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f'{kind}: {detail}')
        self.kind = kind


@dataclass(frozen=True)
class Outcome:
    tag: str = ''
    rows: tuple[Row, ...] = ()
    sqlstate: str = ''
    message: str = field(default='', compare=False)

    def is_refusal(self) -> bool:
        """Whether a constraint, a check option or a trigger has refused the data."""
        return self.sqlstate[:2] in ('21', '22', '23', '27', '44', 'P0')

    def agrees_with(self, other: 'Outcome') -> bool:
        # SQL leaves open which of several violations is reported.
        return self == other or (self.is_refusal() and other.is_refusal())

    def __str__(self) -> str:
        if self.sqlstate:
            return f'{self.sqlstate} {self.message}'
        return ' '.join([self.tag, *(f'({", ".join(row)})' for row in self.rows)])


class Session:
    def __init__(self, server: str, options: str) -> None:
        self.server = server
        self.connection = psycopg.connect(options, autocommit=True)
        self.pid = self.connection.info.backend_pid
        self.level = ''
        self.is_running = False
        self.sql = ''
        self.outcome = Outcome()

    def is_in_transaction(self) -> bool:
        return self.connection.pgconn.transaction_status in (TransactionStatus.INTRANS, TransactionStatus.INERROR)

    def start(self, sql: str) -> None:
        self.sql, self.is_running = sql, True
        self.connection.pgconn.send_query(text_for(self.server, sql).encode())
        self.flush()

    def flush(self) -> None:
        while self.connection.pgconn.flush():
            select.select([], [self.connection.pgconn.socket], [])

    def finishes_within(self, seconds: float) -> bool:
        wire, deadline = self.connection.pgconn, time.monotonic() + seconds
        while self.is_running:
            if wire.is_busy():
                if not select.select([wire.socket], [], [], max(0, deadline - time.monotonic()))[0]:
                    return False
                wire.consume_input()
            elif not (result := wire.get_result()):
                self.is_running = False
            elif result.status == ExecStatus.COPY_IN:
                wire.put_copy_data(copy_data(self.sql).encode())
                wire.put_copy_end()
                self.flush()
            else:
                self.outcome = outcome_of(result)
        return True

    def finish(self) -> Outcome:
        if not self.finishes_within(HANG_SECONDS):
            raise self.hang()
        return self.outcome

    def hang(self) -> Difference:
        return Difference('hang', f'{self.server} has not answered for {HANG_SECONDS} seconds: {self.sql}')

    def run(self, sql: str) -> Outcome:
        self.start(sql)
        return self.finish()

    def rows(self, sql: str) -> tuple[Row, ...]:
        """For the tool's own statements, which must succeed."""
        outcome = self.run(sql)
        if outcome.sqlstate:
            raise Difference(f'error {outcome.sqlstate}', f'{self.server} answers {outcome} to {sql}')
        return outcome.rows

    def cancel(self) -> Outcome:
        if self.is_running:
            self.connection.cancel_safe()
        return self.finish()


def outcome_of(result: psycopg.pq.abc.PGresult) -> Outcome:
    def text(value: bytes | None, default: str = '') -> str:
        return default if value is None else value.decode()

    if result.status == ExecStatus.FATAL_ERROR:
        parts = (DiagnosticField.MESSAGE_PRIMARY, DiagnosticField.CONTEXT)
        message = ' '.join(' '.join(text(result.error_field(part)) for part in parts).split())
        return Outcome(sqlstate=text(result.error_field(DiagnosticField.SQLSTATE), '08006'), message=message)
    rows = (tuple(text(result.get_value(row, column), 'NULL') for column in range(result.nfields))
            for row in range(result.ntuples))
    return Outcome(text(result.command_status), tuple(sorted(rows)))


class Server:
    def __init__(self, name: str, nodes: list[str]) -> None:
        self.name, self.nodes = name, nodes
        self.observer = Session(name, nodes[-1])
        self.sessions: dict[str, Session] = {}

    def reset(self, setup: list[str]) -> list[Outcome]:
        """Starts again with new sessions and an empty schema, and returns the outcomes of `setup`."""
        for session in self.sessions.values():
            session.cancel()
        for session in self.sessions.values():
            if session.is_in_transaction():
                session.run('ROLLBACK')
            session.connection.close()
        self.sessions = {name: Session(self.name, node) for name, node in zip(SESSIONS, itertools.cycle(self.nodes))}
        self.observer.rows('DROP SCHEMA IF EXISTS public CASCADE; CREATE SCHEMA public')
        return [self.observer.run(sql) for sql in setup]

    def set_level(self, level: str) -> None:
        for session in self.sessions.values():
            if session.level != level:
                session.rows(f"SET default_transaction_isolation = '{level}'")
                session.level = level

    def settle(self, session: Session) -> list[Session]:
        """Returns the sessions that block the running statement, or none once it has finished.

        The server says whether a statement waits. The pauses only set how often it is asked.
        """
        pause, deadline = 0.02, time.monotonic() + HANG_SECONDS
        while not session.finishes_within(pause):
            pids = {int(pid) for pid, in self.observer.rows(f'SELECT unnest(pg_blocking_pids({session.pid}))')}
            # A transaction that has ended may still be releasing its locks.
            blockers = [other for other in self.sessions.values()
                        if other is not session and other.pid in pids and (other.is_running or other.is_in_transaction())]
            if blockers:
                return blockers
            if time.monotonic() > deadline:
                raise session.hang()
            pause = min(pause * 2, 0.2)
        return []

    def contents(self) -> dict[str, tuple[Row, ...]]:
        tables = self.observer.rows(
            "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'm')")
        return {table: self.observer.rows(f'SELECT * FROM {table}') for table, in tables}
