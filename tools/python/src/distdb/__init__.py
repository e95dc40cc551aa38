"""Clients and local clusters for distdb, over its HTTP API. See docs/library.md#python."""

from .client import Client
from .cluster import NodeCluster
from .driver import Driver
from .errors import Error
from .manager import ReplicationManager
from .node import Config, Node
from .options import ClusterOptions, Consistency, level_to_quorum
from .records import RecordClient, Version
from .rows import Table
from .sql import Result

__all__ = [
    "Client",
    "ClusterOptions",
    "Config",
    "Consistency",
    "Driver",
    "Error",
    "Node",
    "NodeCluster",
    "RecordClient",
    "ReplicationManager",
    "Result",
    "Table",
    "Version",
    "level_to_quorum",
]
