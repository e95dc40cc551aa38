#!/usr/bin/env python3
"""Measures what TLS and the portable I/O back end cost a point read, with pgbench on one node of this machine.

The variants take turns on one data directory, and the median of the ratios to plain TCP on io_uring counts.
"""

import argparse
import contextlib
import os
import re
import secrets
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
START_SECONDS_MAX = 60
# The back end and the sslmode; the first is the baseline.
VARIANTS = {"plain": ("io-uring", "disable"), "TLS": ("io-uring", "require"), "portable": ("portable", "disable")}


def pgbench(options: argparse.Namespace, sslmode: str, *arguments: str) -> str:
    target = f"host=127.0.0.1 port={options.port} user=distdb dbname=distdb sslmode={sslmode}"
    done = subprocess.run(["pgbench", "-n", *arguments, target], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"pgbench has failed: {done.stderr}")
    return done.stdout


@contextlib.contextmanager
def node(options: argparse.Namespace, folder: str, backend: str) -> Iterator[None]:
    binary, place = str(Path(options.bin) / "distdb"), ["--data-dir", folder, "--http-port", str(options.port + 1)]
    ports = ["--pg-port", str(options.port), "--port", str(options.port + 2)]
    command = [binary, "start", *place, *ports, "--memory", "1GiB", "--io-backend", backend, "--log", "error"]
    with subprocess.Popen(command) as process:
        try:
            status, deadline = [binary, "status", *place[2:]], time.monotonic() + START_SECONDS_MAX
            while subprocess.run(status, capture_output=True, check=False).returncode != 0:
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit("the node has not started")
                time.sleep(0.1)
            yield
        finally:
            process.terminate()


def reads_per_second(options: argparse.Namespace, sslmode: str, seconds: int) -> float:
    output = pgbench(options, sslmode, "-S", "-M", "prepared", "-c", "16", "-j", "2", "-T", str(seconds))
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=10, help="of each turn")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--port", type=int, default=15600, help="the first of 100 ports")
    parser.add_argument("--bin", default=str(ROOT / "target" / "release"), help="where distdb is")
    options = parser.parse_args()
    os.environ["DISTDB_PASSWORD"] = os.environ["PGPASSWORD"] = secrets.token_urlsafe()
    rates: dict[str, list[float]] = {name: [] for name in VARIANTS}
    with tempfile.TemporaryDirectory(prefix="distdb-listeners.", dir="/var/tmp") as folder:
        with node(options, folder, "io-uring"):
            pgbench(options, "disable", "-i", "-s", "1")
        for _ in range(options.turns):
            for name, (backend, sslmode) in VARIANTS.items():
                with node(options, folder, backend):
                    # Fills the block cache.
                    reads_per_second(options, sslmode, 1)
                    rates[name].append(reads_per_second(options, sslmode, options.seconds))
    for name, own in rates.items():
        ratios = [rate / plain for rate, plain in zip(own, rates["plain"], strict=True)]
        spread = f"{statistics.median(ratios):.2f} times plain ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{name}: {statistics.median(own):.0f} /s, {spread}")


if __name__ == "__main__":
    main()
