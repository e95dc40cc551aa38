"""Decodes the messages of pgoutput into changes that are free of oids and positions."""
import hashlib
import io
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

# PostgreSQL leaves out a long value that an update has not changed. No value can be this text.
UNCHANGED = '\0unchanged'
LONG = 'long:'
Row = tuple[tuple[str, str | None], ...]


@dataclass(frozen=True)
class Change:
    kind: str
    # The prefix, for a logical message.
    table: str = ''
    # The columns of the replica identity.
    identity: tuple[str, ...] = ()
    # `key` or `old`, as the message calls the old row.
    old_kind: str = ''
    old: Row = ()
    new: Row = ()

    def key(self) -> Row:
        """By this a subscriber finds the row to update or delete."""
        return project(self.old or self.new, self.identity)

    def __str__(self) -> str:
        rows = [f'{label}({", ".join(f"{name}={value!r}" for name, value in row if value is not None)})'
                for label, row in ((self.old_kind, self.old), ('', self.new)) if row]
        return ' '.join([self.kind, self.table, *rows]).strip()


COMMIT = Change('commit')


def project(row: Row, columns: tuple[str, ...]) -> Row:
    return tuple(it for it in row if it[0] in columns)


class Fields(io.BytesIO):
    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size), 'big')

    def name(self) -> str:
        return b''.join(iter(lambda: self.read(1) or b'\0', b'\0')).decode()

    def value(self) -> str:
        data = self.read(self.number(4))
        return f'{LONG}{len(data)}:{hashlib.sha1(data).hexdigest()[:8]}' if len(data) > 1000 else data.decode()

    def row(self, columns: list[str]) -> Row:
        marks = (self.read(1) for _ in range(self.number(2)))
        values = [self.value() if mark == b't' else {b'n': None, b'u': UNCHANGED}[mark] for mark in marks]
        return tuple(zip(columns, values, strict=True))


@dataclass
class Relation:
    name: str
    columns: list[str]
    identity: tuple[str, ...]

    @staticmethod
    def read(fields: Fields) -> 'Relation':
        schema, name, _ = fields.name(), fields.name(), fields.read(1)
        columns = [(fields.number(1), fields.name(), fields.read(8)) for _ in range(fields.number(2))]
        return Relation(f'{schema}.{name}'.removeprefix('public.'), [it[1] for it in columns],
                        tuple(column for is_key, column, _ in columns if is_key))

    def change(self, kind: str, fields: Fields) -> Change:
        rows = {label: fields.row(self.columns) for label in iter(lambda: fields.read(1), b'')}
        old_kind = 'key' if b'K' in rows else 'old' if b'O' in rows else ''
        return Change(kind, self.name, self.identity, old_kind, rows.get(b'K') or rows.get(b'O', ()), rows.get(b'N', ()))


def decode(messages: Iterable[bytes]) -> Iterator[Change]:
    """Raises KeyError or ValueError for a stream that a subscriber could not read."""
    relations: dict[int, Relation] = {}
    is_open = False
    for message in messages:
        kind, fields = chr(message[0]), Fields(message[1:])
        is_immediate = kind == 'M' and not fields.number(1)
        if is_open == (kind == 'B' or is_immediate):
            raise ValueError(f'the message {message[:40]!r} is {"inside" if is_open else "outside"} a transaction')
        match kind:
            case 'B':
                is_open = True
            case 'C':
                is_open = False
                yield COMMIT
            case 'R':
                oid = fields.number(4)
                relations[oid] = Relation.read(fields)
            case 'I' | 'U' | 'D':
                yield relations[fields.number(4)].change({'I': 'insert', 'U': 'update', 'D': 'delete'}[kind], fields)
            case 'T':
                count, options = fields.number(4), (('options', str(fields.number(1))),)
                yield from (Change('truncate', relations[fields.number(4)].name, new=options) for _ in range(count))
            case 'M':
                _, prefix, content = fields.read(8), fields.name(), fields.value()
                yield Change('immediate message' if is_immediate else 'message', prefix, new=(('content', content),))
            case _:
                raise ValueError(f'the message {message[:40]!r} is of an unknown kind')
