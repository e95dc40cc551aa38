"""Requests to one node, over a pool of HTTP connections. No request is sent twice."""

import base64
import http.client
import ipaddress
import json
import os
import selectors
import ssl
import threading
import time
from collections.abc import Mapping
from typing import Any, TypedDict
from urllib.parse import quote, urlencode, urlsplit
from weakref import WeakSet

from .errors import CANNOT_CONNECT, CONNECTION_LOST, NO_DATA, Effect, Error, invalid

IDLE_CONNECTIONS_MAX = 16
# A node closes a connection after 120 idle seconds.
IDLE_SECONDS_MAX = 60
CONNECT_SECONDS = 10
# A cluster action answers within ten minutes.
ANSWER_SECONDS = 660


class ConnectionOptions(TypedDict, total=False):
    """`cafile` verifies the node's certificate, and `timeout` is the longest wait for an answer, in seconds."""

    user: str
    password: str
    token: str
    cafile: str
    timeout: float


class Endpoint:
    """It can be shared by threads, and used after a fork."""

    def __init__(self, url: str, options: ConnectionOptions) -> None:
        check_keywords(options, ConnectionOptions)
        if not is_node_url(url):
            hint = "Give one such as http://127.0.0.1:8000, and credentials as user= and password=."
            raise invalid("this is not the URL of a node's HTTP port", hint)
        parts = urlsplit(url)
        self.url, self._address = url.rstrip("/"), parts.netloc
        self._tls = ssl.create_default_context(cafile=options.get("cafile")) if parts.scheme == "https" else None
        self._timeout = options.get("timeout", ANSWER_SECONDS)
        credentials = authorization(options)
        if not self._tls and ("cafile" in options or (credentials and not is_loopback(parts.hostname or ""))):
            raise invalid("cafile, and credentials for another machine, need TLS", "Use an https:// URL.")
        self._headers = {"Content-Type": "application/json", "X-Distdb-Command": "1"} | credentials
        self._idle: list[tuple[http.client.HTTPConnection, float]] = []
        self._lock = threading.Lock()
        ENDPOINTS.add(self)

    def use_token(self, token: str) -> None:
        self._headers = self._headers | authorization({"token": token})

    def call(self, method: str, path: str, body: object = None, /, **query: object) -> Any:
        """Returns the response's JSON. Query parameters that are None are left out."""
        texts = {name: json.dumps(it) if isinstance(it, bool) else it for name, it in query.items() if it is not None}
        target = f"{path}?{urlencode(texts, quote_via=quote)}" if texts else path
        payload = None if body is None else json.dumps(body, allow_nan=False).encode()
        effect: Effect = "not_done" if method == "GET" else "unknown"
        connection = self._take()
        try:
            connection.request(method, target, payload, self._headers)
            response = connection.getresponse()
            answer = json.loads(response.read() or "null")
        except BaseException as cause:
            # Also after Ctrl-C: closing the connection cancels the statement.
            connection.close()
            if isinstance(cause, OSError | http.client.HTTPException | ValueError):
                raise Error(CONNECTION_LOST, f"no valid answer from {self.url}: {cause}", effect=effect) from cause
            raise
        self._give_back(connection)
        match answer:
            case _ if response.status < 300:
                return answer
            case {"error": {"code": str(code), "message": str(message)}}:
                more = answer["error"]
                raise Error(code, message, more.get("hint"), more.get("detail"), more.get("effect", effect))
        raise Error(CONNECTION_LOST, f"{self.url} answered with status {response.status}", effect=effect)

    def find(self, path: str, /, **query: object) -> Any:
        """A GET that gives None for a missing record."""
        try:
            return self.call("GET", path, **query)
        except Error as error:
            if error.code != NO_DATA:
                raise
            return None

    def close(self) -> None:
        with self._lock:
            while self._idle:
                self._idle.pop()[0].close()

    @staticmethod
    def after_fork() -> None:
        """Two processes on one connection would read each other's answers."""
        for endpoint in ENDPOINTS:
            # A thread of the parent may have held the lock.
            endpoint._lock = threading.Lock()
            endpoint.close()

    def _take(self) -> http.client.HTTPConnection:
        with self._lock:
            while self._idle:
                connection, since = self._idle.pop()
                if time.monotonic() - since < IDLE_SECONDS_MAX and is_open(connection):
                    return connection
                connection.close()
        if self._tls:
            connection = http.client.HTTPSConnection(self._address, timeout=CONNECT_SECONDS, context=self._tls)
        else:
            connection = http.client.HTTPConnection(self._address, timeout=CONNECT_SECONDS)
        try:
            connection.connect()
        except OSError as cause:
            connection.close()
            is_untrusted = isinstance(cause, ssl.SSLCertVerificationError)
            hint = "Give the node's certificate as cafile=." if is_untrusted else "Is a node running there?"
            raise Error(CANNOT_CONNECT, f"cannot connect to {self.url}: {cause}", hint) from cause
        connection.sock.settimeout(self._timeout)
        return connection

    def _give_back(self, connection: http.client.HTTPConnection) -> None:
        with self._lock:
            if connection.sock and len(self._idle) < IDLE_CONNECTIONS_MAX:
                self._idle.append((connection, time.monotonic()))
            else:
                connection.close()


ENDPOINTS: WeakSet[Endpoint] = WeakSet()
os.register_at_fork(after_in_child=Endpoint.after_fork)


def is_node_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        has_more = parts.path.strip("/") or parts.query or "@" in parts.netloc
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0 and not has_more
    except ValueError:
        return False


def check_keywords(given: Mapping[str, object], known: type) -> None:
    """Python does not check `**options` against their TypedDict."""
    if unknown := sorted(given.keys() - known.__annotations__.keys()):
        raise TypeError(f"unknown option {unknown[0]!r}; the options are {', '.join(known.__annotations__)}")


def authorization(options: ConnectionOptions) -> dict[str, str]:
    match options.get("user"), options.get("password"), options.get("token"):
        case None, None, None:
            return {}
        case None, None, str(token) if token.strip().isprintable():
            return {"Authorization": f"Bearer {token.strip()}"}
        case user, str() | None as password, None if ":" not in (user or ""):
            login = f"{user or 'distdb'}:{password or ''}".encode()
            return {"Authorization": f"Basic {base64.b64encode(login).decode()}"}
    raise invalid("these credentials cannot be sent", "Give a token alone, or a user without a colon and its password.")


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def is_open(connection: http.client.HTTPConnection) -> bool:
    """An idle connection becomes readable when the node closes it."""
    with selectors.DefaultSelector() as selector:
        selector.register(connection.sock, selectors.EVENT_READ)
        return not selector.select(0)
