"""Inspects and changes the partitions of the namespace `records`."""

from abc import ABC, abstractmethod
from typing import Any, NamedTuple

from .endpoint import Endpoint
from .errors import invalid, retry


class Ring:
    """The tokens of a consistent-hash ring, each with the node whose arc it ends."""

    def __init__(self, tokens: list[tuple[str, str]]) -> None:
        self._ring = tokens

    @property
    def tokens(self) -> list[tuple[str, str]]:
        return self._ring


class Partitioner(NamedTuple):
    ring: Ring


class PartitionControl(ABC):
    """The calls that move rows return when the rows have moved."""

    @abstractmethod
    def _endpoint(self) -> Endpoint: ...

    def _get(self, route: str, **query: object) -> Any:
        return retry(lambda: self._endpoint().call("GET", f"/cluster/{route}", namespace="records", **query))

    def _act(self, action: str, **query: object) -> Any:
        return retry(lambda: self._endpoint().call("POST", f"/cluster/actions/{action}", **query))

    def get_partition_map(self) -> dict[int, str]:
        """By partition id, the node that leads the partition or has its first replica."""
        return {it["pid"]: it["owner"] for it in self._get("partitions")["partitions"]}

    def update_partition_map(self) -> dict[int, str]:
        """Returns the current map. The nodes distribute it by themselves."""
        return self.get_partition_map()

    def get_partition_id(self, key: str) -> int:
        return int(self._get("locate", key=key)["pid"])

    @property
    def partitioner(self) -> Partitioner:
        if self._endpoint().call("GET", "/namespaces/records")["partitioning"] != "ring":
            raise invalid("the cluster has no ring", "Create it with partitions_per_node.")
        return Partitioner(Ring([(it["upper"], it["owner"]) for it in self._get("partitions")["partitions"]]))

    def split_partition(self, pid: int, split_key: str | None = None) -> None:
        """Only a key range takes a `split_key`."""
        self._act("split_partition", pid=pid, split_key=split_key, wait=True)

    def merge_partitions(self, pid1: int, pid2: int) -> None:
        self._act("merge_partitions", pid1=pid1, pid2=pid2, wait=True)

    def transfer_partition(self, src: str, dst: str, pid: int) -> None:
        self._act("transfer_partition", src=src, dst=dst, pid=pid, wait=True)

    def rebalance(self) -> None:
        self._act("rebalance", wait=True)

    def set_max_transfer_rate(self, bytes_per_second: int | None) -> None:
        """None goes back to the cluster's option."""
        path = "/cluster/reset" if bytes_per_second is None else "/cluster/set"
        retry(lambda: self._endpoint().call("POST", path, name="max_transfer_rate", value=bytes_per_second))

    def get_partition_stats(self) -> dict[int, int]:
        """By partition id, the reads and writes since `reset_metrics`."""
        return {it["pid"]: it["ops"] for it in self._get("partitions")["partitions"]}

    def get_hot_partitions(self, threshold: float = 2.0) -> list[int]:
        return list(self._get("hot_partitions", threshold=threshold)["partitions"])

    def get_hot_keys(self, top_n: int = 5) -> list[str]:
        return [it["key"] for it in self._get("hot_keys", top_n=top_n)["keys"]]

    def reset_metrics(self) -> None:
        self._act("reset_metrics")

    def check_hot_partitions(self, threshold: float = 2.0, min_keys: int = 2) -> list[int]:
        """Splits them, and returns their former ids."""
        return list(self._act("check_hot_partitions", threshold=threshold, min_keys=min_keys, wait=True)["split"])

    def check_cold_partitions(self, threshold: float = 0.5, max_keys: int = 1) -> list[list[int]]:
        """Merges adjacent ones, and returns their former ids."""
        return list(self._act("check_cold_partitions", threshold=threshold, max_keys=max_keys, wait=True)["merged"])

    def mark_hot_key(self, key: str, buckets: int = 4, migrate: bool | None = None) -> None:
        """Spreads the writes of a key over buckets. Its old value is still read."""
        self._act("mark_hot_key", key=key, buckets=buckets, migrate=migrate)

    enable_salt = mark_hot_key
