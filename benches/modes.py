#!/usr/bin/env python3
"""Measures multi-leader tables against Raft tables on three one-core nodes of this machine.

writes   durable Puts by the driver, 64 in flight, at W = 1 and W = 2; the modes take turns, and the median of the ratios counts
reads    Gets by the driver at R = 1, likewise
kill     the requests that fail when one node is killed under load at W = R = 2
repair   the time and traffic until a node has the rows that it missed, then the traffic of anti-entropy for ten rows

Traffic is all that the loopback interface carries meanwhile, so keep the machine quiet.
"""

import argparse
import json
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tests"))
from faults import Cluster

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
MULTI = ["--replication", "multi"]
BATCH_ROWS = 10_000


def post(node: Any, path: str, body: dict[str, Any]) -> Any:
    with HTTP.open(f"http://{node.host}:{node.http_port}{path}", json.dumps(body).encode()) as response:
        return json.load(response)


def sql(node: Any, text: str) -> Any:
    return post(node, "/sql", {"sql": text})["rows"]


def loopback_bytes() -> int:
    return int(Path("/sys/class/net/lo/statistics/rx_bytes").read_text())


def load(cluster: Any, workload: str, seconds: float, flags: list[str]) -> "subprocess.Popen[str]":
    url = f"distdb://{cluster.nodes[0].host}:{cluster.nodes[0].port}?certs={cluster.certs}&name=bench"
    sizes = ["--clients", "64", "--rows", "10000", "--warm-up", "1", "--duration", str(seconds)]
    command = [cluster.binary("loadtest"), workload, url, *sizes, *flags, "--json", "-"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def report(process: "subprocess.Popen[str]") -> Any:
    output, errors = process.communicate()
    if process.returncode != 0:
        sys.exit(f"the load tester ended with {process.returncode}: {errors}{output}")
    return json.loads(output)["targets"][0]


def compare(cluster: Any, options: argparse.Namespace, workload: str, variants: dict[str, list[str]]) -> None:
    variants = {"Raft": ["--replication", "raft"], **variants}
    rates: dict[str, list[float]] = {name: [] for name in variants}
    for _ in range(options.turns):
        for name, flags in variants.items():
            rates[name].append(report(load(cluster, workload, options.seconds, flags))["operations_per_s"])
    for name, own in rates.items():
        ratios = [rate / raft for rate, raft in zip(own, rates["Raft"], strict=True)]
        spread = f"{statistics.median(ratios):.2f} times Raft ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{workload}, {name}: {statistics.median(own):.0f} /s, {spread}", flush=True)


def writes(cluster: Any, options: argparse.Namespace) -> None:
    compare(cluster, options, "kv-put", {f"W = {w}": [*MULTI, "--write-quorum", w] for w in "12"})


def reads(cluster: Any, options: argparse.Namespace) -> None:
    compare(cluster, options, "kv-get", {"R = 1": [*MULTI, "--read-quorum", "1"]})


def kill(cluster: Any, _options: argparse.Namespace) -> None:
    process = load(cluster, "kv-put", 12, MULTI)
    assert process.stderr is not None
    next(line for line in process.stderr if "op/s" in line)
    cluster.nodes[2].end(signal.SIGKILL)
    time.sleep(6)
    cluster.nodes[2].start()
    found = report(process)
    print(f"kill -9, 64 in flight: {found['failed']} failed, {found['unknown']} unknown {found['errors']}", flush=True)


def repair(cluster: Any, options: argparse.Namespace) -> None:
    first, last = cluster.nodes[0], cluster.nodes[2]
    sql(first, "CREATE TABLE missed (id bigint PRIMARY KEY, value text) WITH (replication = 'multi', read_quorum = 1)")
    last.end(signal.SIGKILL)
    for start in range(0, options.rows, BATCH_ROWS):
        series = f"generate_series({start}, {min(start + BATCH_ROWS, options.rows) - 1}) g"
        sql(first, f"INSERT INTO missed SELECT g, md5(g::text) FROM {series}")
    began, before = time.monotonic(), loopback_bytes()
    last.start()
    last.wait()
    while sql(first, "SELECT count(*) FROM system.replicas WHERE role = 'peer' AND state <> 'ok'") != [[0]]:
        time.sleep(0.5)
    seconds, sent = time.monotonic() - began, loopback_bytes() - before
    if sql(last, "SELECT count(*) FROM missed") != [[options.rows]]:
        sys.exit("the node lacks rows")
    print(f"{options.rows} missed rows of 40 bytes: {seconds:.1f} s, {sent / options.rows:.0f} bytes each", flush=True)
    post(first, f"/nodes/{last.name}/replication", {"paused": True})
    sql(first, "UPDATE missed SET value = 'changed' WHERE id < 10")
    began, before = time.monotonic(), loopback_bytes()
    outcome = post(first, "/cluster/actions/anti_entropy", {"table": "missed"})
    seconds, sent = time.monotonic() - began, loopback_bytes() - before
    print(f"anti-entropy for 10 rows: {sent / 1e6:.2f} MB in {seconds:.1f} s, converged: {outcome['converged']}")


def main() -> None:
    tests = {test.__name__: test for test in (writes, reads, kill, repair)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=tests, default=list(tests))
    parser.add_argument("--seconds", type=float, default=10, help="of each turn")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--rows", type=int, default=1_000_000, help="that the node misses")
    parser.add_argument("--bin", default=str(ROOT / "target" / "release"), help="where distdb and loadtest are")
    options = parser.parse_args()
    for name in options.only:
        with tempfile.TemporaryDirectory(prefix="distdb-modes.", dir="/var/tmp") as folder:
            cluster = Cluster(folder, options.bin, 3)
            certificate = ["cert", "client", "--certs-dir", cluster.certs, "--name", "bench"]
            subprocess.run([cluster.binary("distdb"), *certificate], check=True, stdout=subprocess.DEVNULL)
            try:
                cluster.start()
                tests[name](cluster, options)
            finally:
                cluster.stop()


if __name__ == "__main__":
    main()
