"""Random transactions give the same streams as in PostgreSQL 18, by `tools/differential/run.py --streams`.

DISTDB_SOAK=1 runs more scripts, with seeds from the clock.
"""

import os
import sys
import time
from pathlib import Path

from servers import HOST, Node, Servers, main

IS_SOAK = "DISTDB_SOAK" in os.environ
TOOL = Path(__file__).resolve().parents[2] / "tools/differential/run.py"


def compare(servers: Servers, nodes: list[Node], seed: int, scripts: int) -> None:
    addresses = [",".join(f"{HOST}:{it.pg_port}" for it in side) for side in (nodes, [servers.postgres()])]
    if IS_SOAK:
        seed, scripts = int(time.time()) * 1000, scripts * 20
    options = [f"--streams={scripts}", f"--seed={seed}", f"--shrink={60 if IS_SOAK else 0}"]
    tool = servers.spawn("differential", [sys.executable, "-B", TOOL, *addresses, *options])
    # The tool ends by itself if a server hangs.
    assert tool.child.wait() == 0, tool.output()


def one_node(servers: Servers) -> None:
    compare(servers, [servers.node(cores=2)], seed=1, scripts=12)


def a_cluster(servers: Servers) -> None:
    compare(servers, servers.cluster("--defaults", "distdb"), seed=100, scripts=3)


if __name__ == "__main__":
    sys.exit(main([one_node, a_cluster]))
