"""A client that writes the protocol's messages itself, because libpq decides what shares a packet."""
import itertools
import os
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import psycopg
from writes.script import copy_data
from writes.server import HANG_SECONDS

from .script import PARAMETER, Ending, Form, Step

INT4, NUMERIC, FIRST_USER_OID = 23, 1700, 16384
Row = tuple[str, ...]


@dataclass
class Result:
    """A statement that was skipped after an error has neither a tag nor a SQLSTATE."""
    tag: str = ''
    types: tuple[int, ...] = ()
    rows: list[Row] = field(default_factory=list)
    sqlstate: str = ''
    # The transaction status of ReadyForQuery, if that follows the statement.
    status: str = ''
    message: str = field(default='', compare=False)

    def fail(self, body: bytes) -> None:
        fields = {part[:1]: part[1:].decode() for part in body.split(b'\0')}
        self.tag, self.types, self.rows = '', (), []
        self.sqlstate, self.message = fields[b'C'], ' '.join(fields[b'M'].split())

    def __str__(self) -> str:
        rows = [f'({", ".join(row)})'.replace('\n', ' ') for row in self.rows]
        parts = [self.sqlstate or self.tag or 'skipped', self.message, *rows, self.status and f'[{self.status}]']
        return ' '.join(filter(None, parts))


def message(kind: bytes, *parts: bytes | str) -> bytes:
    body = b''.join(part if isinstance(part, bytes) else part.encode() + b'\0' for part in parts)
    return kind + struct.pack('!i', len(body) + 4) + body


def statement_of(sql: str) -> bytes:
    """The body of Parse after the name. Numbers get the types of their literals, and the server infers the others."""
    numbers = itertools.count(1)
    types = [0 if it[0] in "'N" else NUMERIC if '.' in it else INT4 for it in PARAMETER.findall(sql)]
    text = PARAMETER.sub(lambda _: f'${next(numbers)}', sql)
    return text.encode() + struct.pack(f'!xh{len(types)}i', len(types), *types)


def bind(portal: str, name: str, sql: str) -> bytes:
    literals = [it.strip("'").encode() for it in PARAMETER.findall(sql)]
    values = [struct.pack('!i', -1) if it == b'NULL' else struct.pack('!i', len(it)) + it for it in literals]
    return message(b'B', portal, name, struct.pack('!hh', 0, len(values)), *values, b'\0\0')


def copy_messages(sql: str) -> bytes:
    """They need not wait for CopyInResponse: a server ignores them if the COPY has failed."""
    return message(b'd', copy_data(sql).encode()) + message(b'c') if 'FROM STDIN' in sql else b''


def row_limits(step: Step) -> tuple[int, ...]:
    return (1, 0) if step.form is Form.PORTAL and step.sql.startswith('SELECT') else (0,)


def values_of(body: bytes) -> Iterator[str]:
    at = 2
    while at < len(body):
        length, = struct.unpack_from('!i', body, at)
        yield 'NULL' if length < 0 else body[at + 4:at + 4 + length].decode()
        at += 4 + max(length, 0)


def types_of(body: bytes) -> Iterator[int]:
    at = 2
    while at < len(body):
        at = body.index(b'\0', at) + 19
        yield min(struct.unpack_from('!I', body, at - 12)[0], FIRST_USER_OID)


class Session:
    def __init__(self, options: str, is_blocked: Callable[['Session'], bool] = lambda _: False) -> None:
        """A statement for which `is_blocked` holds is cancelled, because only one session runs at a time."""
        # libpq logs in and cancels.
        self.connection = psycopg.connect(options, sslmode='disable', gssencmode='disable')
        self.pid = self.connection.info.backend_pid
        self.socket = socket.socket(fileno=os.dup(self.connection.fileno()))
        self.socket.settimeout(HANG_SECONDS)
        self.is_blocked = is_blocked
        self.received = bytearray()
        self.prepared: dict[bytes, str] = {}
        self.names = (f's{number}' for number in itertools.count())
        self.is_idle = True
        # After an error the server ignores all messages up to the next Sync.
        self.is_skipping = False
        self.notifications: list[str] = []

    def close(self) -> None:
        self.socket.close()
        self.connection.close()

    def query(self, *statements: str) -> list[Result]:
        return self.exchange([Step('', Form.SIMPLE, Ending.PIPE, sql) for sql in statements])

    def exchange(self, steps: list[Step]) -> list[Result]:
        """Sends the steps as one packet, and returns a result for each. An error of a commit goes to its last statement."""
        if self.is_idle:
            self.prepare(steps)
        ends = [index + 1 for index, step in enumerate(steps) if step.ending is not Ending.MORE]
        groups = [steps[start:end] for start, end in itertools.pairwise([0, *ends])]
        encoded = [self.encode(group) for group in groups]
        self.socket.sendall(b''.join(packet for packet, _ in encoded))
        results = []
        for group, (_, parsed) in zip(groups, encoded):
            for step, result in zip(group, self.read_group(group)):
                results.append(result)
                if result.tag in ('DISCARD ALL', 'DEALLOCATE ALL') or result.sqlstate == '0A000':
                    self.prepared.clear()
                    parsed.clear()
                elif parsed and result.tag and (statement := statement_of(step.sql)) in parsed:
                    self.prepared[statement] = parsed[statement]
        return results

    def prepare(self, steps: list[Step]) -> None:
        """Parses named statements ahead, as drivers do, since a Parse within a pipeline can end a batch."""
        for step in steps:
            if step.form in (Form.PREPARED, Form.BOUND) and (statement := statement_of(step.sql)) not in self.prepared:
                name = next(self.names)
                self.socket.sendall(message(b'P', name, statement) + message(b'S'))
                while (kind := self.receive()[0]) != b'Z':
                    if kind == b'1':
                        self.prepared[statement] = name

    def encode(self, group: list[Step]) -> tuple[bytes, dict[bytes, str]]:
        """Returns the messages up to one Sync or Flush, and the statements that they name."""
        if group[0].form is Form.SIMPLE:
            text = PARAMETER.sub(r'\1', '; '.join(step.sql for step in group))
            return message(b'Q', text) + b''.join(copy_messages(step.sql) for step in group), {}
        packet, parsed = b'', dict[bytes, str]()
        for step in group:
            statement, portal = statement_of(step.sql), next(self.names) if step.form is Form.PORTAL else ''
            if step.form in (Form.UNNAMED, Form.PORTAL):
                name = ''
                packet += message(b'P', name, statement)
            elif not (name := self.prepared.get(statement) or parsed.get(statement, '')):
                name = parsed[statement] = next(self.names)
                packet += message(b'P', name, statement)
            packet += bind(portal, name, step.sql)
            packet += b'' if step.form is Form.BOUND else message(b'D', b'P', portal)
            packet += b''.join(message(b'E', portal, struct.pack('!i', limit)) for limit in row_limits(step))
            packet += copy_messages(step.sql) + (message(b'C', b'P', portal) if portal else b'')
        return packet + message(b'H' if group[-1].ending is Ending.FLUSH else b'S'), parsed

    def read_group(self, group: list[Step]) -> list[Result]:
        results = [Result() for _ in group]
        pending = [result for step, result in zip(group, results) for _ in row_limits(step)]
        self.is_idle = False
        while group[-1].ending is not Ending.FLUSH or (pending and not self.is_skipping):
            kind, body = self.receive()
            if kind == b'Z':
                results[-1].status, self.is_idle, self.is_skipping = body.decode(), body == b'I', False
                break
            if kind == b'E':
                (pending[0] if pending else results[-1]).fail(body)
                self.is_skipping = True
            elif kind in b'TDdCs' and (self.is_skipping or not pending):
                raise ConnectionError(f'the message {kind!r} belongs to no statement')
            elif kind == b'T':
                pending[0].types = tuple(types_of(body))
            elif kind in b'Dd':
                pending[0].rows.append(tuple(values_of(body)) if kind == b'D' else (body.decode().rstrip(),))
            elif kind in b'Cs':
                pending.pop(0).tag = body[:-1].decode()
        return results

    def receive(self) -> tuple[bytes, bytes]:
        deadline = time.monotonic() + HANG_SECONDS
        while len(self.received) < 5 or len(self.received) < (end := 1 + int.from_bytes(self.received[1:5], 'big')):
            if select.select([self.socket], [], [], 0.2)[0]:
                if not (data := self.socket.recv(65536)):
                    raise ConnectionError('the server has closed the connection')
                self.received += data
            elif time.monotonic() > deadline:
                raise ConnectionError(f'no answer for {HANG_SECONDS} seconds')
            elif self.is_blocked(self):
                self.connection.cancel_safe()
        kind, body = bytes(self.received[:1]), bytes(self.received[5:end])
        del self.received[:end]
        if kind == b'A':
            self.notifications.append(body[4:].split(b'\0')[1].decode())
        return kind, body
