"""A leader with asynchronous followers."""

from pathlib import Path
from typing import Unpack

from .cluster import NodeCluster
from .errors import invalid, wait_until
from .member import Member
from .options import ClusterOptions

FOLLOWERS_MAX = 8


class ReplicationManager(NodeCluster):
    """A `NodeCluster` whose namespace has one partition, with a leader and a follower on every other node.

    The leader acknowledges a write without waiting for the followers, so a failover can lose the last writes.
    """

    def __init__(
        self, base_path: str | Path | None = None, num_followers: int = 2, **options: Unpack[ClusterOptions]
    ) -> None:
        if not 0 <= num_followers <= FOLLOWERS_MAX:
            raise invalid(f"a leader cannot have {num_followers} followers", f"Give 0 to {FOLLOWERS_MAX}.")
        fixed = ClusterOptions(replication="leader", replication_factor=num_followers + 1, num_partitions=1)
        if given := fixed.keys() & options.keys():
            raise invalid(f"a ReplicationManager sets {min(given)} itself", "Leave it out, or use a NodeCluster.")
        defaults = ClusterOptions(failover="sequential", load_balance_reads=True)
        super().__init__(base_path, num_followers + 1, **(defaults | options | fixed))

    @property
    def leader(self) -> Member:
        """During a failover, it waits for the successor."""

        def running_leader() -> Member | None:
            node = self.nodes_by_id.get(self.get_partition_map()[0])
            return node if node and node.is_running else None

        return wait_until("the partition has a leader", running_leader)

    @property
    def followers(self) -> list[Member]:
        leader = self.leader
        return [node for node in self.nodes if node is not leader]

    def simulate_leader_failure(self) -> Member:
        """Deposes the leader as if it had died, and returns its successor. The old leader becomes a follower."""
        return self.nodes_by_id[self._act("failover")["tablets"][0]["leader"]]
