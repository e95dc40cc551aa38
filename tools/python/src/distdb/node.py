"""One node on this machine."""

import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self

from .endpoint import Endpoint, is_loopback
from .errors import Error, wait_until
from .process import Process, command_line, free_ports
from .records import RecordClient


@dataclass(slots=True)
class Config:
    """The flags of `distdb start`. A field that is None takes its DISTDB_* variable, or else its default.

    The default of a port is a free one, and that of `log_file` is the data directory's name with ".log".
    """

    node_id: str | None = None
    host: str | None = None
    port: int | None = None
    pg_port: int | None = None
    http_port: int | None = None
    data_dir: str | Path | None = None
    wal_dir: str | Path | None = None
    cores: int | None = None
    memory: str | int | None = None
    cache_size: str | int | None = None
    replication_factor: int | None = None
    max_transfer_rate: str | int | None = None
    certs_dir: str | Path | None = None
    password_file: str | Path | None = None
    cluster_nodes: list[str] = field(default_factory=list)
    join: list[str] = field(default_factory=list)
    log_file: str | Path | None = None
    zone: str | None = None


class Node:
    """A `distdb start` process. It stops when the interpreter ends, at the latest."""

    def __init__(self, config: Config | None = None, *, variables: Mapping[str, str] = os.environ) -> None:
        if variables.get("DISTDB_CONFIG"):
            raise Error("0A000", "a Node does not read DISTDB_CONFIG", "Use a Config, or give Client a node's URL.")
        self._variables = dict(variables)
        flags = {
            name: ",".join(it) or None if isinstance(it, list) else it
            for name, it in asdict(config or Config()).items()
        }

        def setting(name: str, default: object) -> str:
            if flags[name] is None:
                flags[name] = variables.get(f"DISTDB_{name.upper()}") or default
            return str(flags[name])

        self.node_id, self.host = setting("node_id", "node1"), setting("host", "127.0.0.1")
        self.port = int(setting("port", free_ports(int(flags["cores"] or os.cpu_count() or 1))))
        self.pg_port, self.http_port = int(setting("pg_port", free_ports())), int(setting("http_port", free_ports()))
        self.data_dir = Path(setting("data_dir", "data")).expanduser().absolute()
        self.log_file = Path(flags.pop("log_file") or f"{self.data_dir}.log")
        self.url = f"http://{address(self.host if is_loopback(self.host) else '127.0.0.1', self.http_port)}"
        self._flags = flags | {"data_dir": self.data_dir}
        self._process: Process | None = None
        self.endpoint = Endpoint(self.url, {})

    @property
    def client(self) -> RecordClient:
        return RecordClient(self.endpoint)

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.is_running()

    def start(self, *, wait: bool = True) -> Self:
        """Waits until the node serves, which in a cluster needs other nodes."""
        if self._process and self._process.is_stopping:
            self.stop()
        if not self.is_running:
            self._process = Process(command_line("start", self._flags), self._variables, self.log_file)
        try:
            wait_until(f"{self.node_id} serves", lambda: not wait or self.is_ready())
        except BaseException:
            self.stop()
            raise
        return self

    def is_ready(self) -> bool:
        """Fails with the end of the node's log if the node has ended by itself."""
        if self._process is None:
            return False
        self._process.require_running(self.node_id)
        if (token := self.data_dir / "control.token").exists():
            self.endpoint.use_token(token.read_text())
        try:
            # Another node may have the port.
            is_own = self.endpoint.call("GET", "/health").get("process_id") == self._process.pid
            return bool(is_own and self.endpoint.call("GET", "/ready")["ready"])
        except Error:
            return False

    def stop(self, *, wait: bool = True) -> None:
        self.endpoint.close()
        if self._process and not wait:
            self._process.terminate()
        elif self._process:
            self._process.stop()
            self._process = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()


def address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
