"""The rows of a table, by primary key."""

import json
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import quote

from .endpoint import Endpoint
from .records import pages
from .sql import encode


class Table:
    """A key is one value, or a tuple with one for each column of the primary key. Rows have the JSON forms of values.

    Further keywords of its calls, such as `tx_id` and `for_update`, are query parameters.
    """

    def __init__(self, endpoint: Endpoint, name: str, database: str) -> None:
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

    def scan(self, **query: object) -> Iterator[dict[str, Any]]:
        """All rows in key order. Outside a transaction, each page has its own snapshot."""
        return (record["value"] for record in pages(self._endpoint, {**query, **self._scope}))


def path(key: object) -> str:
    value = encode(key[0] if isinstance(key, tuple) and len(key) == 1 else key)
    return "/data/records/" + quote(value if isinstance(value, str) else json.dumps(value), safe="")
