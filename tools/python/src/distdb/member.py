"""A node of a local cluster."""

from dataclasses import replace
from typing import Self

from .directory import Directory
from .endpoint import Endpoint
from .errors import Error
from .node import Config, Node, address
from .options import ClusterOptions, node_name
from .process import variables_without_settings
from .records import RecordClient


class Member(Node):
    def __init__(self, directory: Directory, index: int, options: ClusterOptions, token: str | None = None) -> None:
        """With a token, it joins the other nodes of the directory."""
        self.index, self._options = index, options
        name, host, cores = node_name(index), options.get("host", "127.0.0.1"), options.get("cores", 1)
        directory.ensure_certificate("node", name, host)
        config = Config(
            node_id=name,
            host=host,
            port=directory.ports[index],
            pg_port=options["pg_port"] + index if options.get("pg_port") else None,
            http_port=options["http_port"] + index if options.get("http_port") else None,
            data_dir=directory.path / name,
            cores=cores,
            memory=options.get("memory", f"{256 * cores}MiB"),
            cache_size=options.get("cache_size"),
            # A node can leave only while this many stay.
            replication_factor=min(options.get("replication_factor") or 3, len(directory.ports)),
            max_transfer_rate=options.get("max_transfer_rate"),
            certs_dir=directory.certs,
            join=[address(host, port) for other, port in directory.ports.items() if not token or other != index],
        )
        # Other users can read a command line.
        super().__init__(config, variables=variables_without_settings() | ({"DISTDB_TOKEN": token} if token else {}))
        self._as_single = replace(config, join=[]) if len(directory.ports) == 1 else None

    def start(self, *, wait: bool = True) -> Self:
        # A cluster of one grows from a single node.
        if self._as_single and not (self.data_dir / "NODE").exists():
            Node(self._as_single, variables=self._variables).start().stop()
        return super().start(wait=wait)

    @property
    def client(self) -> RecordClient:
        return MemberClient(self.endpoint, self.node_id, self._options)


class MemberClient(RecordClient):
    """It applies the cluster's `tx_lock_strategy` and `enable_forwarding`."""

    def __init__(self, endpoint: Endpoint, node_id: str, options: ClusterOptions) -> None:
        super().__init__(endpoint)
        self._node_id, self._options = node_id, options

    def begin_transaction(self, **options: object) -> str:
        options.setdefault("tx_lock_strategy", self._options.get("tx_lock_strategy", "optimistic"))
        return super().begin_transaction(**options)

    def _path(self, key: str, clustering_key: str, route: str = "records") -> str:
        if not self._options.get("enable_forwarding", True):
            partition = self._endpoint.call("GET", "/cluster/locate", key=key)
            if self._node_id not in partition["replicas"]:
                raise Error("55000", f"{self._node_id} has no replica of this key", f"Ask {partition['owner']}.")
        return super()._path(key, clustering_key, route)
