"""Key-value calls on behalf of users, through any node that is up."""

import random
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Self, TypeVar, Unpack

from .cluster import NodeCluster
from .endpoint import ConnectionOptions, Endpoint
from .errors import CANNOT_CONNECT, CONNECTION_LOST, Error, invalid
from .records import RecordClient, split_arguments, value_of
from .sessions import Sessions

T = TypeVar("T")
# How long a node that did not answer is tried last.
AVOID_SECONDS = 30


class Driver:
    """Takes a `NodeCluster` or the URLs of nodes. Each user reads their own writes, on every node.

    A call goes on to the next node only if it is certain to have changed nothing.
    """

    def __init__(
        self,
        cluster: NodeCluster | Sequence[str],
        load_balance_reads: bool | None = None,
        *,
        namespace: str = "records",
        **options: Unpack[ConnectionOptions],
    ) -> None:
        self._cluster = cluster if isinstance(cluster, NodeCluster) else None
        self._namespace, self._sessions, self._random = namespace, Sessions(), random.Random()
        self._owners: set[str] = set()
        self._avoided_until: dict[str, float] = {}
        self._endpoints: dict[str, Endpoint] = {}
        if isinstance(cluster, NodeCluster):
            if options:
                raise invalid(f"{min(options)} applies only with URLs", "Give the `url` of each node.")
            load_balance_reads = cluster.load_balance_reads if load_balance_reads is None else load_balance_reads
            self.update_partition_map()
        else:
            self._endpoints = {
                url: Endpoint(url, options) for url in ([cluster] if isinstance(cluster, str) else cluster)
            }
        self.load_balance_reads = bool(load_balance_reads)

    def put(self, user: str, key: str, *arguments: str, context: str | None = None) -> None:
        """The arguments after the key are a value, or a clustering key and a value."""
        clustering_key, value = split_arguments(arguments)
        self._call(user, key, lambda client: client.put(key, value, clustering_key=clustering_key, context=context))

    def get(self, user: str, key: str, clustering_key: str = "") -> Any:
        """The value or None; in a namespace with siblings, the list of versions."""
        read_from = "any" if self.load_balance_reads else None

        def read(client: RecordClient) -> Any:
            return value_of(client.get(key, clustering_key=clustering_key, read_from=read_from))

        return self._call(user, key, read, is_balanced=self.load_balance_reads)

    def delete(self, user: str, key: str, clustering_key: str = "") -> None:
        self._call(user, key, lambda client: client.delete(key, clustering_key=clustering_key))

    def secondary_query(self, field: str, value: object) -> list[str]:
        """The keys of the records that have this value in an indexed field."""
        return self._call("", "", lambda client: client.query_index(field, value))

    def update_partition_map(self, mapping: Mapping[int, str] | None = None) -> None:
        """Prefers the nodes that own partitions. Nodes forward calls, so an outdated map costs only a hop."""
        if self._cluster is None:
            raise invalid("a driver with URLs keeps no partition map", "Any of its nodes takes any call.")
        self._owners = set((mapping or self._cluster.get_partition_map()).values())

    def close(self) -> None:
        for endpoint in self._endpoints.values():
            endpoint.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _candidates(self, user: str, is_balanced: bool) -> list[tuple[str, Endpoint]]:
        def rank(candidate: tuple[str, Endpoint]) -> tuple[bool, bool, float]:
            name = candidate[0]
            order = self._random.random() if is_balanced else hash((user, name))
            is_avoided = time.monotonic() < self._avoided_until.get(name, 0)
            return is_avoided, not is_balanced and name not in self._owners, order

        members = {node.node_id: node.endpoint for node in self._cluster.nodes} if self._cluster else self._endpoints
        return sorted(members.items(), key=rank)

    def _call(self, user: str, key: str, call: Callable[[RecordClient], T], *, is_balanced: bool = False) -> T:
        namespace = self._namespace
        if self._cluster and namespace == "records":
            namespace = self._cluster.namespace_of(key)
        last = Error(CANNOT_CONNECT, "the driver has no nodes", "Give at least one URL.")
        for name, endpoint in self._candidates(user, is_balanced):
            try:
                with self._sessions.of(user) as session:
                    return call(RecordClient(endpoint, namespace, session))
            except Error as error:
                is_unreachable = error.code in (CANNOT_CONNECT, CONNECTION_LOST)
                if is_unreachable:
                    self._avoided_until[name] = time.monotonic() + AVOID_SECONDS
                if error.effect != "not_done" or not (is_unreachable or error.is_retryable):
                    raise
                last = error
        raise last
