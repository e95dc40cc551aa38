"""The rows of a table, by primary key."""

import json
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import quote

from .endpoint import Endpoint
from .errors import invalid
from .records import pages
from .sql import TableName, encode


class Table:
    """A key is one value, or a tuple with one for each column of the primary key. Rows have the JSON forms of values.

    Further keywords of its calls, such as `tx_id` and `for_update`, are query parameters.
    """

    def __init__(self, endpoint: Endpoint, name: TableName, database: str) -> None:
        name = name if isinstance(name, str) else ".".join(name)
        self._endpoint, self._scope = endpoint, {"table": name, "database": database}

    def get(self, key: object, **query: object) -> dict[str, Any] | None:
        record = self._endpoint.find(path(key), **self._scope, **query)
        return None if record is None else dict(record["value"])

    def put(self, key: object, row: Mapping[str, object], **query: object) -> None:
        """Inserts the row or updates it. The columns that are left out get their defaults or keep their values."""
        body = {"value": {name: encode(value) for name, value in row.items()}}
        self._endpoint.call("PUT", path(key), body, **self._scope, **query)

    def delete(self, key: object, **query: object) -> None:
        self._endpoint.call("DELETE", path(key), **self._scope, **query)

    def scan(
        self, prefix: object = (), *, start: object = None, end: object = None, **query: object
    ) -> Iterator[dict[str, Any]]:
        """The rows whose key begins with `prefix`, in key order. Outside a transaction, each page has its own snapshot.

        `start` and `end` bound the next key column, and are both included.
        """
        bounds = {name: key_text(it) for name, it in [("from", start), ("to", end)] if it is not None}
        if columns := key_columns(prefix):
            bounds["prefix"] = json.dumps(columns)
        return (record["value"] for record in pages(self._endpoint, {**query, **bounds, **self._scope}))


def path(key: object) -> str:
    columns = key_columns(key)
    return "/data/records/" + quote(columns[0] if len(columns) == 1 else json.dumps(columns), safe="")


def key_columns(key: object) -> list[str]:
    return list(map(key_text, key if isinstance(key, tuple) else [key]))


def key_text(value: object) -> str:
    if value is None:
        raise invalid("a key column cannot be None", "A primary key has no NULL.")
    value = encode(value)
    return value if isinstance(value, str) else json.dumps(value)
