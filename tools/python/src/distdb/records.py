"""The records of a namespace and key-value transactions, through one node."""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import quote

from .endpoint import Endpoint
from .errors import invalid
from .sql import Result, execute

PAGE_RECORDS = 1000


class Version(NamedTuple):
    """A record has one version, or with `consistency_mode="vector"` one for each concurrent write."""

    value: Any
    timestamp: int | None
    vector: dict[str, int]


class Versions(list[Version]):
    """Newest first. A write with their `context` replaces them all."""

    context: str | None = None


@dataclass
class Session:
    """The token that lets a read see what earlier calls have written and read."""

    token: str | None = None


class RecordClient:
    """Keys and values are text. Further keywords of its calls, such as `tx_id`, `w` and `r`, are query parameters."""

    def __init__(self, endpoint: Endpoint, namespace: str = "records", session: Session | None = None) -> None:
        self._endpoint, self._namespace, self._session = endpoint, namespace, session

    def put(
        self, key: str, value: str, *, clustering_key: str = "", context: str | None = None, **query: object
    ) -> None:
        if not isinstance(value, str):
            raise TypeError(f"a record's value must be a str, not {type(value).__name__}")
        body = {"value": value} | ({} if context is None else {"context": context})
        self._call("PUT", self._path(key, clustering_key), body, query)

    def get(self, key: str, *, clustering_key: str = "", **query: object) -> Versions:
        """Empty if there is no record."""
        versions = Versions()
        if record := self._call("GET", self._path(key, clustering_key), None, query):
            versions.context = record.get("context")
            for it in record.get("versions", [record]):
                vector = {node: int(time) for node, time in it.get("vector", {}).items()}
                versions.append(Version(it["value"], it.get("timestamp") and int(it["timestamp"]), vector))
        return versions

    def get_for_update(self, key: str, *, tx_id: str, clustering_key: str = "") -> Versions:
        """Locks the key until the transaction ends."""
        return self.get(key, clustering_key=clustering_key, tx_id=tx_id, for_update=True)

    def delete(self, key: str, *, clustering_key: str = "", **query: object) -> None:
        self._call("DELETE", self._path(key, clustering_key), None, query)

    def apply_crdt(self, key: str, value: int | str, op: str | None = None) -> Any:
        """Adds a number to a counter or a text to a set, unless `op` is "remove". Returns the replica's new value."""
        body = {"op": op or ("increment" if isinstance(value, int) else "add"), "value": value}
        return self._call("POST", self._path(key, "", "crdt"), body, {})["value"]

    def get_range(self, key: str, start: str, end: str, **query: object) -> list[tuple[str, Any]]:
        """The clustering keys from `start` to `end`, both included, with their values."""
        query |= {"partition_key": key, "from": start, "to": end} | self._scope()
        return [(it["clustering_key"] or "", it["value"]) for it in pages(self._endpoint, query)]

    def query_index(self, field: str, value: object, **query: object) -> list[str]:
        """The keys of the records that have this value in an indexed field."""
        return list(self._call("GET", "/data/query_index", None, query | {"field": field, "value": value})["keys"])

    def begin_transaction(self, **options: object) -> str:
        """Takes the options of `POST /transactions`, and returns a `tx_id` that is valid on this node."""
        return str(self._endpoint.call("POST", "/transactions", options)["tx_id"])

    def commit_transaction(self, tx_id: str) -> None:
        self._endpoint.call("POST", f"/transactions/{quote(tx_id, safe='')}/commit")

    def abort_transaction(self, tx_id: str) -> None:
        self._endpoint.call("POST", f"/transactions/{quote(tx_id, safe='')}/abort")

    def execute_ddl(self, sql: str) -> Result:
        return execute(self._endpoint, sql)

    def _path(self, key: str, clustering_key: str, route: str = "records") -> str:
        if not key:
            raise invalid("a key cannot be empty", "Give at least one character.")
        return f"/data/{route}/" + "/".join(quote(part, safe="") for part in (key, clustering_key) if part != "")

    def _scope(self) -> dict[str, object]:
        return {"namespace": self._namespace} | ({"session": self._session.token} if self._session else {})

    def _call(self, method: str, path: str, body: object, query: dict[str, object]) -> Any:
        if method == "GET":
            answer = self._endpoint.find(path, **self._scope(), **query)
        else:
            answer = self._endpoint.call(method, path, body, **self._scope(), **query)
        if self._session and answer:
            self._session.token = answer.get("session") or self._session.token
        return answer


def pages(endpoint: Endpoint, query: dict[str, Any]) -> Iterator[Any]:
    """`limit` and `offset` apply to the whole list."""
    left = sys.maxsize if query.get("limit") is None else query["limit"]
    while left:
        page = endpoint.call("GET", "/data/records", **(query | {"limit": min(left, PAGE_RECORDS)}))
        yield from page["records"]
        if page["next"] is None:
            return
        left -= len(page["records"])
        query = query | {"after": page["next"], "offset": None}


def value_of(versions: Versions) -> Any:
    """The value or None; in a namespace with siblings, the versions."""
    if versions.context is not None:
        return versions
    return versions[0].value if versions else None


def split_arguments(arguments: tuple[str, ...]) -> tuple[str, str]:
    """`put(…, key, value)` is short for `put(…, key, "", value)`."""
    match arguments:
        case (value,):
            return "", value
        case (clustering_key, value):
            return clustering_key, value
    raise TypeError("after the key, put takes a value, or a clustering key and a value")
