"""The options of a `NodeCluster`, and the namespaces that they stand for."""

import enum
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Literal, TypedDict

from .endpoint import check_keywords
from .errors import invalid

NODES_MAX = 64


class Consistency(enum.Enum):
    ONE = "one"
    QUORUM = "quorum"
    ALL = "all"


def level_to_quorum(level: Consistency, replication_factor: int) -> tuple[int, int]:
    """The write quorum and the read quorum."""
    count = {"one": 1, "quorum": replication_factor // 2 + 1, "all": replication_factor}[Consistency(level).value]
    return count, count


class ClusterOptions(TypedDict, total=False):
    """The keywords of `NodeCluster`. Their defaults are those of the Rust library's `ClusterOptions`."""

    replication: Literal["raft", "leader", "multi"]
    replication_factor: int
    write_quorum: int
    read_quorum: int
    consistency_mode: Literal["lww", "vector", "crdt"]
    crdt_config: Mapping[str, str]
    topology: Mapping[int, Sequence[int]]
    failover: Literal["freshest", "sequential"]
    partition_strategy: Literal["hash", "range"]
    key_ranges: Sequence[tuple[str, str | None]]
    num_partitions: int
    partitions_per_node: int
    index_fields: Sequence[str]
    global_index_fields: Sequence[str]
    tx_lock_strategy: Literal["optimistic", "2pl"]
    load_balance_reads: bool
    enable_forwarding: bool
    start_router: bool
    router_port: int
    host: str
    http_port: int
    pg_port: int
    cores: int
    memory: int | str
    cache_size: int | str
    max_transfer_rate: int | str


def node_name(index: int) -> str:
    return f"node_{index}"


def namespaces(num_nodes: int, options: ClusterOptions) -> list[dict[str, Any]]:
    """The bodies of `POST /namespaces`: `records`, and one for each type of `crdt_config`."""
    check_keywords(options, ClusterOptions)
    if not 1 <= num_nodes <= NODES_MAX:
        raise invalid(f"num_nodes cannot be {num_nodes}", f"Give 1 to {NODES_MAX}.")
    if "router_port" in options and not options.get("start_router"):
        raise invalid("router_port is given without a router", "Add start_router=True.")
    multi = {
        "write_quorum": options.get("write_quorum"),
        "read_quorum": options.get("read_quorum"),
        "topology": topology(num_nodes, options.get("topology") or {}),
    }
    shared = partitioning(options) | multi | {"replication_factor": options.get("replication_factor")}
    is_multi = any(multi.values()) or bool(options.get("consistency_mode"))
    is_multi = is_multi or (num_nodes > 1 and not options.get("tx_lock_strategy"))
    records: dict[str, object] = {
        "name": "records",
        "value_type": "bytea",
        "replication": options.get("replication") or ("multi" if is_multi else "raft"),
        "conflict": options.get("consistency_mode"),
        "failover": options.get("failover"),
        "index_fields": options.get("index_fields"),
        "global_index_fields": options.get("global_index_fields"),
    }
    kinds = sorted(set((options.get("crdt_config") or {}).values()))
    crdts: list[dict[str, object]] = [{"name": kind, "value_type": kind, "replication": "multi"} for kind in kinds]
    return [{key: it for key, it in {**shared, **own}.items() if it is not None} for own in (records, *crdts)]


def partitioning(options: ClusterOptions) -> dict[str, object]:
    ranges, tokens = options.get("key_ranges") or [], options.get("partitions_per_node")
    if any(end != start for (_, end), (start, _) in pairwise(ranges)):
        raise invalid("the key ranges are not adjacent", "Give ascending ranges, such as ('a', 'm') and ('m', None).")
    strategy = options.get("partition_strategy") or ("range" if ranges else "hash")
    return {
        "partitioning": "ring" if strategy == "hash" and tokens else strategy,
        "partitions": options.get("num_partitions"),
        "partitions_per_node": tokens,
        "bounds": [start for start, _ in ranges[1:]] if ranges else None,
    }


def topology(num_nodes: int, graph: Mapping[int, Sequence[int]]) -> dict[str, list[str]] | None:
    if not set(graph).union(*graph.values()) <= set(range(num_nodes)):
        raise invalid("the topology names a node that does not exist", f"The nodes are 0 to {num_nodes - 1}.")
    return {node_name(source): list(map(node_name, targets)) for source, targets in graph.items()} or None
