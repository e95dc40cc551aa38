"""A cluster of processes on this machine."""

import atexit
import json
import os
import shutil
import tempfile
import threading
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Self, Unpack

from . import process
from .directory import Directory
from .endpoint import Endpoint
from .errors import Error, invalid, retry, wait_until
from .member import Member
from .node import address
from .options import ClusterOptions, namespaces
from .partitions import PartitionControl
from .records import RecordClient, split_arguments, value_of
from .sessions import Sessions


class NodeCluster(PartitionControl):
    """Starts or resumes a cluster in `base_path`. Without one, its data is temporary, and is removed by `shutdown`.

    The options define the namespace `records`. The calls that take a node's index see the calling thread's writes.
    """

    def __init__(
        self, base_path: str | Path | None = None, num_nodes: int = 3, **options: Unpack[ClusterOptions]
    ) -> None:
        wanted = json.loads(json.dumps(namespaces(num_nodes, options)))
        self.nodes: list[Member] = []
        self.load_balance_reads = options.get("load_balance_reads", False)
        self._options, self._sessions, self._creator = options, Sessions(), os.getpid()
        with ExitStack() as cleanup:
            if base_path is None:
                base_path = tempfile.mkdtemp(prefix="distdb-")
                cleanup.callback(shutil.rmtree, base_path)
            self.base_path = Path(base_path).expanduser().absolute()
            self._directory = Directory(self.base_path, num_nodes)
            cleanup.callback(self._directory.close)
            cleanup.callback(self._stop_nodes)
            self._start_nodes()
            if wanted != self._directory.namespaces:
                retry(lambda: self._define(wanted), is_idempotent=True)
            if options.get("start_router"):
                self._start_router(cleanup)
            self._cleanup = cleanup.pop_all()
        atexit.register(self.shutdown)

    @property
    def nodes_by_id(self) -> dict[str, Member]:
        return {node.node_id: node for node in self.nodes}

    def namespace_of(self, key: str) -> str:
        return (self._options.get("crdt_config") or {}).get(key, "records")

    def put(self, node: int, key: str, *arguments: str, context: str | None = None) -> None:
        """The arguments after the key are a value, or a clustering key and a value."""
        clustering_key, value = split_arguments(arguments)
        with self._client(node, key) as client:
            client.put(key, value, clustering_key=clustering_key, context=context)

    def get(self, node: int, key: str, clustering_key: str = "") -> Any:
        """The value or None; with `consistency_mode="vector"`, the list of versions."""
        read_from = "any" if self.load_balance_reads else None
        with self._client(node, key) as client:
            return value_of(client.get(key, clustering_key=clustering_key, read_from=read_from))

    def delete(self, node: int, key: str, clustering_key: str = "") -> None:
        with self._client(node, key) as client:
            client.delete(key, clustering_key=clustering_key)

    def apply_crdt(self, node: int, key: str, value: int | str, op: str | None = None) -> Any:
        """Changes a key of `crdt_config`, as `RecordClient.apply_crdt` does."""
        if self.namespace_of(key) == "records":
            raise invalid(f"key {key!r} is no counter or set", "Give its type in crdt_config.")
        with self._client(node, key) as client:
            return client.apply_crdt(key, value, op)

    def get_range(self, key: str, start: str, end: str) -> list[tuple[str, Any]]:
        """The clustering keys from `start` to `end`, both included, with their values."""
        with self._client(None, key) as client:
            return client.get_range(key, start, end)

    def query_index(self, field: str, value: object) -> list[str]:
        with self._client(None, "") as client:
            return client.query_index(field, value)

    def add_node(self) -> Member:
        """Returns when the node has its share of the replicas."""
        token = retry(lambda: self._endpoint().call("POST", "/cluster/token"))["token"]
        directory, index = self._directory, self._directory.next_index
        directory.next_index += 1
        directory.save()
        directory.ports[index] = process.free_ports(self._options.get("cores", 1))
        try:
            node = Member(directory, index, self._options, token).start()
        except BaseException:
            del directory.ports[index]
            raise
        self.nodes.append(node)
        directory.save()
        self.rebalance()
        return node

    def remove_node(self, node_id: str) -> None:
        """Moves the node's replicas to the others, and stops it."""
        if (node := self.nodes_by_id.get(node_id)) is None:
            raise Error("42704", f"there is no node {node_id!r}", f"The nodes are {', '.join(self.nodes_by_id)}.")
        other = self._endpoint(but=node)
        retry(lambda: other.call("POST", "/cluster/remove", node=node_id))
        wait_until(
            f"{node_id} has left", lambda: all(it["node"] != node_id for it in other.call("GET", "/nodes")["nodes"])
        )
        del self._directory.ports[node.index]
        self._directory.save()
        self.nodes.remove(node)
        node.stop()

    def shutdown(self) -> None:
        # A forked interpreter inherits the exit handler.
        if os.getpid() == self._creator:
            atexit.unregister(self.shutdown)
            self._cleanup.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()

    def _endpoint(self, but: Member | None = None) -> Endpoint:
        for node in self.nodes:
            if node is not but and node.is_running:
                return node.endpoint
        raise Error("55000", "no running node can do this", "Start or add one.")

    @contextmanager
    def _client(self, node: int | None, key: str) -> Iterator[RecordClient]:
        endpoint = self._endpoint() if node is None else self.nodes[node].endpoint
        with self._sessions.of(threading.get_ident()) as session:
            yield RecordClient(endpoint, self.namespace_of(key), session)

    def _start_nodes(self) -> None:
        ports, cores = self._directory.ports, self._options.get("cores", 1)
        for index, port in ports.items():
            ports[index] = port if port and process.are_free(port, cores) else process.free_ports(cores)
        self._directory.save()
        self.nodes = [Member(self._directory, index, self._options) for index in ports]
        for node in self.nodes:
            node.start(wait=False)
        # Each is asked in every round, so that the end of one is noticed while the others wait for it.
        wait_until("the nodes serve", lambda: sum(node.is_ready() for node in self.nodes) == len(self.nodes))

    def _stop_nodes(self) -> None:
        # All at once, or each would first hand its partitions over to the others.
        for node in self.nodes:
            node.stop(wait=False)
        for node in self.nodes:
            node.stop()

    def _define(self, wanted: list[dict[str, Any]]) -> None:
        """Replaces namespaces only while they are empty."""
        endpoint, directory = self._endpoint(), self._directory
        names = {it["name"] for it in wanted}
        existing = [it for it in endpoint.call("GET", "/namespaces")["namespaces"] if it["name"] in names]
        for it in existing:
            replicas = "all" if it["replication"] == "multi" else None
            if endpoint.call("GET", "/data/records", namespace=it["name"], limit=1, r=replicas)["records"]:
                raise directory.refusal("has records in a cluster with other options", json.dumps(directory.namespaces))
        directory.namespaces = []
        directory.save()
        for it in existing:
            endpoint.call("DELETE", f"/namespaces/{it['name']}")
        for it in wanted:
            for notice in endpoint.call("POST", "/namespaces", it).get("notices", []):
                warnings.warn(notice, stacklevel=1)
        directory.namespaces = wanted
        directory.save()

    def _start_router(self, cleanup: ExitStack) -> None:
        host, port = self.nodes[0].host, self._options.get("router_port", 7000)
        for name in ("router", "client"):
            self._directory.ensure_certificate("client", name, host)
        nodes = ",".join(address(host, node.port) for node in self.nodes)
        flags = {"nodes": nodes, "certs_dir": self._directory.certs, "host": host, "port": port}
        words = process.command_line("router --load-balance-reads" if self.load_balance_reads else "router", flags)
        router = process.Process(words, process.variables_without_settings(), self.base_path / "router.log")
        cleanup.callback(router.stop)
        wait_until("the router serves", lambda: not router.is_running() or "routing:" in router.log_tail())
        router.require_running("the router")
