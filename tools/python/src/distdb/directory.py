"""The directory of a local cluster: its certificates, and cluster.json with its members and namespaces."""

import fcntl
import json
import os
from pathlib import Path
from typing import Any

from . import process
from .errors import Error


class Directory:
    """It is locked until `close`."""

    def __init__(self, path: Path, num_nodes: int) -> None:
        self.path, self.certs, self._file = path, path / "certs", path / "cluster.json"
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._descriptor = os.open(path, os.O_RDONLY)
        try:
            stored = self._lock_and_read(num_nodes)
        except BaseException:
            self.close()
            raise
        self._num_nodes = num_nodes
        # By node index, the first UDP port. 0 is a port that has not been chosen.
        self.ports: dict[int, int] = dict(stored.get("ports", [(index, 0) for index in range(num_nodes)]))
        self.next_index: int = stored.get("next_index", num_nodes)
        self.namespaces: list[dict[str, Any]] = stored.get("namespaces", [])

    def _lock_and_read(self, num_nodes: int) -> dict[str, Any]:
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Error("55006", f"a cluster is running in {self.path}", "Call its shutdown() first.") from None
        if not self._file.exists():
            if any(self.path.glob("node_*")):
                raise self.refusal("has nodes that this package has not created")
            return {}
        stored = dict(json.loads(self._file.read_text()))
        if stored["num_nodes"] != num_nodes:
            raise self.refusal(f"has a cluster with num_nodes={stored['num_nodes']}")
        return stored

    def refusal(self, what: str, detail: str | None = None) -> Error:
        hint = "Use the options that it was created with, or an empty directory."
        return Error("55000", f"{self.path} {what}", hint, detail)

    def save(self) -> None:
        members = {"num_nodes": self._num_nodes, "ports": list(self.ports.items()), "next_index": self.next_index}
        new = self._file.with_suffix(".new")
        with new.open("w") as file:
            json.dump({**members, "namespaces": self.namespaces}, file)
            file.flush()
            os.fsync(file.fileno())
        new.replace(self._file)
        os.fsync(self._descriptor)

    def ensure_certificate(self, kind: str, name: str, host: str) -> None:
        """`kind` is "node" or "client"."""
        if not (self.certs / "ca.crt").exists():
            process.run("cert init", certs_dir=self.certs)
        if not (self.certs / f"{kind}-{name}.crt").exists():
            flags = {"node_id" if kind == "node" else "name": name}
            process.run(f"cert {kind}", certs_dir=self.certs, host=host, **flags)

    def close(self) -> None:
        # Forks share the lock, so closing alone would not release it.
        fcntl.flock(self._descriptor, fcntl.LOCK_UN)
        os.close(self._descriptor)
