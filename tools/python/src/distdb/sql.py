"""`POST /sql`: values in both directions, and the quoting of names."""

import datetime
import json
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any
from uuid import UUID

from .endpoint import Endpoint

# A table's name, or its schema and its name.
TableName = str | tuple[str, str]


def decode_bytea(text: str) -> bytes:
    """Either format of `bytea_output`."""
    if text.startswith("\\x"):
        return bytes.fromhex(text[2:])
    return text.encode().decode("unicode_escape").encode("latin-1")


DECODERS: dict[str, Callable[[Any], object]] = {
    "numeric": Decimal,
    "real": float,
    "double precision": float,
    "bytea": decode_bytea,
}


@dataclass(frozen=True)
class Result:
    """The result of a statement. `row_count` counts the rows that it returned or changed."""

    columns: list[str]
    rows: list[list[Any]]
    command: str
    row_count: int
    notices: list[dict[str, Any]]


def execute(endpoint: Endpoint, sql: str, params: Sequence[object] = (), database: str = "distdb") -> Result:
    if not isinstance(params, list | tuple):
        raise TypeError("params must be a list or a tuple, with the values of $1, $2 and so on")
    answer = endpoint.call("POST", "/sql", {"sql": sql, "params": encode(params), "database": database})
    decoders = [DECODERS.get(column["type"].removesuffix("[]").split("(")[0]) for column in answer["columns"]]
    rows = [list(map(decode, row, decoders)) for row in answer["rows"]]
    names = [column["name"] for column in answer["columns"]]
    return Result(names, rows, answer["command"], answer["row_count"], answer.get("notices", []))


def encode(value: object) -> object:
    """A value that JSON lacks travels in its text form."""
    match value:
        case bytes() | bytearray() | memoryview():
            return f"\\x{value.hex()}"
        case Decimal() | UUID() | datetime.date() | datetime.time():
            return str(value)
        case datetime.timedelta():
            return f"{value.days} days {value.seconds}.{value.microseconds:06} seconds"
        case float() if not math.isfinite(value):
            return json.dumps(value)
        case list() | tuple():
            return [encode(item) for item in value]
    return value


def decode(value: object, decoder: Callable[[Any], object] | None) -> object:
    if value is None or decoder is None:
        return value
    return [decode(item, decoder) for item in value] if isinstance(value, list) else decoder(value)


def identifier(name: TableName) -> str:
    parts = [name] if isinstance(name, str) else name
    return ".".join('"' + part.replace('"', '""') + '"' for part in parts)
