"""A replication connection on bare libpq, which shows the tests every message."""

import select
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from psycopg import pq
from servers import PATIENCE_SECONDS


class Refused(Exception):
    """Its arguments are the SQLSTATE and the message."""


@contextmanager
def refused(state: str) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        assert error.args[0] == state, error
    else:
        raise AssertionError(f"expected {state}")


def lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def lsn_text(position: int) -> str:
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


@dataclass
class Message:
    """A message of pgoutput, or a keepalive with the kind `k` and its flag as the body."""

    lsn: int
    kind: str
    body: bytes


def kinds(messages: list[Message]) -> str:
    return "".join(message.kind for message in messages)


class Reader:
    def __init__(self, url: str, replication: str = "database") -> None:
        self.connection = pq.PGconn.connect(f"{url}?replication={replication}".encode())
        if self.connection.status != pq.ConnStatus.OK:
            raise Refused("startup", self.connection.error_message.decode())
        self.pid = self.connection.backend_pid

    def run(self, command: str) -> list[str]:
        """Returns the first row, in which NULL is empty."""
        self.connection.send_query(command.encode())
        return self.result()

    def result(self) -> list[str]:
        row: list[str] = []
        errors = []
        while (result := self.connection.get_result()) and result.status != pq.ExecStatus.COPY_BOTH:
            if result.status == pq.ExecStatus.FATAL_ERROR:
                state = result.error_field(pq.DiagnosticField.SQLSTATE) or b""
                errors.append(Refused(state.decode(), result.error_message.decode()))
            elif result.ntuples:
                row = [(result.get_value(0, column) or b"").decode() for column in range(result.nfields)]
        if errors:
            raise errors[0]
        return row

    def start(self, slot: str, after: int = 0, options: str = "proto_version '1', publication_names 'p'") -> None:
        self.run(f"START_REPLICATION SLOT {slot} LOGICAL {lsn_text(after)} ({options})")

    def messages(self) -> Iterator[Message]:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            length, view = self.connection.get_copy_data(1)
            data = bytes(view)
            if length < 0:
                self.result()
                return
            if length == 0:
                select.select([self.connection.socket], [], [], 1)
                self.connection.consume_input()
            elif data.startswith(b"k"):
                yield Message(int.from_bytes(data[1:9], "big"), "k", data[17:])
            else:
                yield Message(int.from_bytes(data[1:9], "big"), chr(data[25]), data[26:])
        raise TimeoutError("the stream did not get as far as expected")

    def until(self, position: int) -> list[Message]:
        """The messages of pgoutput before a keepalive that has reached the position."""
        found: list[Message] = []
        for message in self.messages():
            if message.kind != "k":
                found.append(message)
            elif message.lsn >= position:
                return found
        raise AssertionError("the stream has ended")

    def send(self, data: bytes) -> None:
        self.connection.put_copy_data(data)
        self.connection.flush()

    def confirm(self, position: int) -> None:
        self.send(struct.pack(">cQQQq?", b"r", position, position, position, 0, False))

    def drain(self) -> list[Message]:
        return list(self.messages())

    def stop(self) -> None:
        self.connection.put_copy_end()
        self.drain()

    def close(self) -> None:
        self.connection.finish()
