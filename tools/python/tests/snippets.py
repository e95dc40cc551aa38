#!/usr/bin/env python3
"""Runs the Python blocks of the Markdown files in a folder against this package, with only their imports changed.

    tools/python/tests/snippets.py FOLDER [TEXT_THAT_A_BLOCK_MUST_HAVE]

A block that starts no cluster continues on one with key ranges. Paths in /tmp are moved into a temporary directory.
The last line is `N passed, M failed`.
"""

import contextlib
import io
import os
import re
import sys
import tempfile
import textwrap
import traceback
from pathlib import Path

import distdb
from distdb.process import free_ports

# docs/library.md#python lists what to use instead.
UNSUPPORTED = re.compile("NodeServer|ReplicaService|GRPCRouterClient")
# By a text of the block, what must hold after it.
EXPECTED = {
    'driver.get("alice"': lambda names, output: names["value"] == "v",
    "get_range(": lambda names, output: output == "Alice\n[('001', 'Alice'), ('002', 'Bob')]\n",
    "_ring": lambda names, output: output.startswith("192\n") and len(names["cluster"].nodes) == 4,
    "enable_salt": lambda names, output: output == "value\n",
    "get_hot_keys": lambda names, output: output.endswith("['hot']\n"),
    "remove_node": lambda names, output: len(names["cluster"].nodes) == 2,
    "class Router": lambda names, output: output == "v\n",
    "driver.get('u'": lambda names, output: output == "valor\n",
    "abort_transaction": lambda names, output: [names["cluster"].get(0, it) for it in ("key1", "temp")] == ["v1", None],
    "get_for_update": lambda names, output: names["cluster"].get(0, "counters||c1") == "42",
    "client.select(": lambda names, output: [user["name"] for user in names["users"]] == ["Alice"],
    "client.query(": lambda names, output: names["rows"] == [{"id": 1, "name": "Widget", "price": 100}],
}


def blocks(folder):
    for file in sorted(folder.iterdir()):
        for block in re.findall(r"```python\n(.*?)```", file.read_text(), re.DOTALL):
            if code := re.sub(r"(?m)^#.*\n", "", textwrap.dedent(block)).strip():
                yield code


def run(block, work):
    code = re.sub(r"(?m)^from (replication|driver|consistency) import", "from distdb import", block)
    code = code.replace("from replica.client import GRPCReplicaClient", "").replace("/tmp/", f"{work}/")
    code = code.replace("port = 5000", f"port = {free_ports(os.cpu_count())}")
    names = {"NodeCluster": distdb.NodeCluster, "Driver": distdb.Driver}
    if not re.search(r"(NodeCluster|ReplicationManager|Client|Node)\(", code):
        cluster = distdb.NodeCluster(num_nodes=2, key_ranges=[("a", "m"), ("m", None)])
        names |= {"cluster": cluster, "driver": distdb.Driver(cluster), "client": cluster.nodes[0].client}
    if "counters||c1" in code:
        # The block increments a record that it has not written.
        with distdb.NodeCluster(f"{work}/tx_demo", num_nodes=1) as cluster:
            cluster.put(0, "counters||c1", "41")
    try:
        with contextlib.redirect_stdout(io.StringIO()) as output:
            exec(code, names)  # noqa: S102
        for text, holds in EXPECTED.items():
            assert text not in block or holds(names, output.getvalue()), (text, output.getvalue())
    finally:
        for it in names.values():
            if isinstance(it, distdb.NodeCluster | distdb.Node | distdb.Client):
                it.__exit__()


def passes(block, work):
    try:
        with contextlib.chdir(tempfile.mkdtemp(dir=work)):
            run(block, work)
    except Exception:  # noqa: BLE001
        print(f"FAIL:\n{block}\n{traceback.format_exc()}", flush=True)
        return False
    return True


def main():
    chosen = [it for it in dict.fromkeys(blocks(Path(sys.argv[1]))) if "".join(sys.argv[2:]) in it]
    with tempfile.TemporaryDirectory() as work:
        with contextlib.redirect_stdout(io.StringIO()):
            assert not passes("rows = []  # Client(), client.query(", work), "a wrong result fails"
        outcomes = [passes(block, work) for block in chosen if not UNSUPPORTED.search(block)]
    print(f"{len(chosen) - len(outcomes)} blocks use classes that the package does not have")
    print(f"{sum(outcomes)} passed, {outcomes.count(False)} failed")
    return int(not outcomes or not all(outcomes))


if __name__ == "__main__":
    sys.exit(main())
