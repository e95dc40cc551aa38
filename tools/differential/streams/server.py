"""Plays a script on one server, and reads its slot."""
import itertools
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace

from shortcuts.script import SESSIONS, Ending, Form, Step
from shortcuts.server import POSTGRES, ServerFailure
from shortcuts.session import Result, Row, Session, message
from writes.script import text_for
from writes.server import Difference

from .messages import Change, decode
from .subscriber import Index

# PostgreSQL logs a message with this prefix before each statement. distdb gets none, since a transaction with a single change
# takes another path there.
BORDER = 'border'
# A message has the position of the log's next record. If another subtransaction wrote that, PostgreSQL may send it first.
PADDING = 'padding'
# These cannot follow another statement in an implicit transaction, or must also run in one that has failed.
WITHOUT_BORDER = re.compile('BEGIN|COMMIT|ROLLBACK|CALL')
USER_TABLES = "relnamespace IN (SELECT oid FROM pg_namespace WHERE nspname IN ('public', 'aside'))"


def border_of(step: str) -> str:
    return f"pg_logical_emit_message(true, '{BORDER}', '{step}'), pg_logical_emit_message(true, '{PADDING}', '')"


@dataclass(frozen=True)
class Stream:
    publications: str
    has_messages: bool
    # Whether a subscriber gets the current values of all its rows, so that it must accept the order of the changes.
    is_current: bool
    has_deletes: bool

    def __str__(self) -> str:
        return f"publication_names '{self.publications}', messages '{str(self.has_messages).lower()}'"


class Server:
    def __init__(self, name: str, nodes: list[str]) -> None:
        self.name = name
        self.nodes = [rf"{node} options='-c jit=off -c default_transaction_isolation=read\\ committed'" for node in nodes]
        self.observer = Session(self.nodes[-1])
        self.sessions: dict[str, Session] = {}
        self.readers = itertools.cycle(self.nodes)
        if name == POSTGRES and (self.observer.connection.info.server_version < 180000 or self.rows('SHOW wal_level') != [('logical',)]):
            raise SystemExit('--streams needs PostgreSQL 18 with wal_level = logical')

    def rows(self, sql: str) -> list[Row]:
        """For the tool's own statements, which must succeed."""
        result, = self.observer.query(sql)
        if result.sqlstate:
            raise ServerFailure(f'{self.name} answers {result} to {sql}')
        return sorted(result.rows)

    def reset(self) -> None:
        self.rows('SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()')
        drops = ''.join(f'DROP PUBLICATION {name}; ' for name, in self.rows('SELECT pubname FROM pg_publication'))
        self.rows(f'DO $$BEGIN {drops}DROP SCHEMA IF EXISTS public, aside CASCADE; CREATE SCHEMA public; END$$')

    def play(self, steps: list[Step], waits: dict[int, str]) -> list[Result]:
        """In distdb, a packet that waits makes the other session commit, and is noted in `waits` by its first step.

        PostgreSQL commits that session just before the packet, because distdb runs a statement again after a wait.
        """
        def unblock(session: Session) -> bool:
            pids = self.rows(f'SELECT unnest(pg_blocking_pids({session.pid}))') if self.name != POSTGRES else []
            for name, other in self.sessions.items():
                if other is not session and not other.is_idle and (str(other.pid),) in pids:
                    waits[len(results)] = name
                    other.query('COMMIT')
            return False

        self.reset()
        self.rows("SELECT pg_create_logical_replication_slot('differential', 'pgoutput')")
        self.sessions = {name: Session(node, unblock) for name, node in zip(SESSIONS, itertools.cycle(self.nodes))}
        results: list[Result] = []
        try:
            if self.name == POSTGRES:
                for session in self.sessions.values():
                    session.query("SET lock_timeout = '20ms'")
            for end, step in enumerate(steps, 1):
                if step.ending in (Ending.SYNC, Ending.FLUSH):
                    if self.name == POSTGRES and len(results) in waits:
                        self.sessions[waits[len(results)]].query('COMMIT')
                    results += self.exchange(steps[len(results):end], len(results))
            for session in self.sessions.values():
                session.query('ROLLBACK')
        except ConnectionError as error:
            raise ServerFailure(f'{self.name}, after {len(results)} steps: {error}') from error
        finally:
            for session in self.sessions.values():
                session.close()
        return results

    def exchange(self, packet: list[Step], first: int) -> list[Result]:
        sent, places = list[Step](), []
        for number, step in enumerate(packet, first):
            start = len(sent)
            if self.name == POSTGRES and not WITHOUT_BORDER.match(step.sql):
                sent.append(Step(step.session, step.form if step.form is Form.SIMPLE else Form.UNNAMED, Ending.MORE,
                                 f'SELECT {border_of(str(number))}'))
            border = f'PERFORM {border_of("")};' if self.name == POSTGRES else ''
            sent.append(replace(step, sql=text_for(self.name, step.sql).replace('/*border*/', border)))
            places.append((start, len(sent) - 1))
        results = self.sessions[packet[0].session].exchange(sent)
        return [results[start] if results[start].sqlstate else results[own] for start, own in places]

    def contents(self) -> dict[str, list[Row]]:
        tables = self.rows(f"SELECT oid::regclass FROM pg_class WHERE relkind = 'r' AND {USER_TABLES}")
        return {table: self.rows(f'SELECT md5(whole::text) FROM {table} whole') for table, in tables}

    def indexes(self) -> dict[str, list[Index]]:
        indexes = defaultdict(list)
        for table, definition, is_immediate in self.rows(
                'SELECT indrelid::regclass, pg_get_indexdef(indexrelid), indimmediate FROM pg_index JOIN pg_class ON oid = indrelid '
                f'WHERE (indisunique OR indisexclusion) AND {USER_TABLES}'):
            indexes[table].append(Index.parse(definition, is_immediate == 'f'))
        return indexes

    def streams(self) -> list[Stream]:
        """One for each publication, and one for all if they send the same columns."""
        publications = self.rows('SELECT pubname, pubinsert AND pubupdate, pubdelete FROM pg_publication')
        streams = [Stream(name, number % 2 == 0, is_current == 't', has_deletes == 't')
                   for number, (name, is_current, has_deletes) in enumerate(publications)]
        columns = self.rows('SELECT DISTINCT tablename, attnames FROM pg_publication_tables')
        if len(streams) > 1 and len(columns) == len({table for table, _ in columns}):
            streams.append(Stream(','.join(it.publications for it in streams), True,
                                  all(it.is_current for it in streams), all(it.has_deletes for it in streams)))
        return streams

    def read(self, stream: Stream) -> list[Change]:
        """All changes since the start of the script. Nothing is confirmed, so the slot can be read again."""
        try:
            return [it for it in decode(self.peek(stream) if self.name == POSTGRES else self.receive(stream)) if it.table != PADDING]
        except (KeyError, ValueError) as error:
            raise Difference('unreadable', f'{self.name}: {error!r}') from error

    def peek(self, stream: Stream) -> Iterator[bytes]:
        # This flushes the log, and with it the messages of transactions that were rolled back.
        self.rows(f"SELECT pg_logical_emit_message(false, '{PADDING}', '', true)")
        result, = self.observer.query(
            "SELECT encode(data, 'hex') FROM pg_logical_slot_peek_binary_changes('differential', NULL, NULL, "
            f"'proto_version', '1', 'publication_names', '{stream.publications}', 'messages', 'true')")
        if result.sqlstate:
            raise Difference('no reference', f'PostgreSQL cannot send the stream: {result}')
        return (bytes.fromhex(data) for data, in result.rows)

    def receive(self, stream: Stream) -> Iterator[bytes]:
        (position,), = self.rows('SELECT distdb_stream_position()')
        end, is_ending, error = int(''.join(half.zfill(8) for half in position.split('/')), 16), False, Result()
        with closing(Session(f'{next(self.readers)} replication=database')) as reader:
            reader.socket.sendall(message(b'Q', f"START_REPLICATION SLOT differential LOGICAL 0/0 (proto_version '1', {stream})"))
            while (received := reader.receive())[0] != b'Z':
                kind, body = received
                if kind == b'E':
                    error.fail(body)
                elif kind == b'd' and body.startswith(b'w'):
                    yield body[25:]
                elif kind == b'd' and int.from_bytes(body[1:9], 'big') >= end and not is_ending:
                    is_ending = True
                    reader.socket.sendall(message(b'c'))
        if error.sqlstate:
            raise Difference(f'error {error.sqlstate}', f'the stream ends with {error}')
