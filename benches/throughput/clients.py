"""Runs one turn of a client program against one server."""

import contextlib
import csv
import json
import re
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from servers import Failure, Server

# Lets the load tester's clients connect and prepare their statements.
WARM_UP_SECONDS = 0.5
# How long a client may take beyond its turn: the load tester also loads and verifies.
GRACE_SECONDS = 600


@dataclass
class Sample:
    """Operations per second, the p99 of a request in milliseconds, and microseconds of CPU time per operation."""

    rate: float
    p99_ms: float | None
    cpu_us: float | None


def start(command: list[str]) -> "subprocess.Popen[str]":
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def finish(process: "subprocess.Popen[str]") -> str:
    try:
        output, errors = process.communicate(timeout=GRACE_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        output, errors = process.communicate()
    if process.returncode != 0:
        raise Failure(f"{process.args!r} ended with {process.returncode}: {errors[-1000:]}{output[-1000:]}")
    return output


def busy_cores(server: Server, seconds: float) -> float:
    """The cores that a server uses in the middle of a turn that begins now, without its connecting and its end."""
    time.sleep(0.25 * seconds)
    began, before = time.monotonic(), server.cpu_seconds()
    time.sleep(0.65 * seconds)
    return (server.cpu_seconds() - before) / (time.monotonic() - began)


def sample(rate: float, p99_ms: float | None, cores: float) -> Sample:
    if rate <= 0:
        raise Failure("no operation was completed")
    return Sample(rate, p99_ms, cores / rate * 1e6)


def runs_per_second(output: str) -> float:
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


@dataclass
class Pgbench:
    """A script, or the built-in TPC-B-like one."""

    script: str | None
    clients: int = 16
    # The operations in one run of the script.
    operations: int = 1
    # The share of the runs whose latency is logged, which costs the client time.
    logged: float = 0.1
    # Runs per second. With it, a latency counts from the time at which the run was due.
    rate: int | None = None
    quantile: float = 0.99

    def command(self, server: Server, scale: int, seconds: int, folder: Path) -> list[str]:
        # Given as a file, the built-in script needs no query for the scale, which the floor could not answer.
        shown = ["pgbench", "--show-script=tpcb-like"]
        script = self.script or subprocess.check_output(shown, stderr=subprocess.STDOUT, text=True)
        (folder / "script.sql").write_text(script)
        command = ["pgbench", "-n", "-M", "prepared", "-c", str(self.clients), "-j", "2", "-T", str(seconds)]
        command += [] if self.script else ["--max-tries=1000"]
        command += [f"--rate={self.rate}"] if self.rate else []
        return [*command, "-s", str(scale), "-f", str(folder / "script.sql"), server.conninfo()]

    def run_beside(self, others: "Pgbench", server: Server, scale: int, seconds: int) -> Sample:
        """The server's CPU time cannot be divided between the two, and is left out."""
        with tempfile.TemporaryDirectory() as name:
            process = start(others.command(server, scale, seconds + 1, Path(name)))
            try:
                time.sleep(WARM_UP_SECONDS)
                measured = self.run(server, scale, seconds)
            finally:
                reached = runs_per_second(finish(process))
        if others.rate and reached < 0.9 * others.rate:
            raise Failure(f"the other clients made {reached:.0f} of {others.rate} runs a second")
        return replace(measured, cpu_us=None)

    def run(self, server: Server, scale: int, seconds: int) -> Sample:
        return self.run_with_slowest_second(server, scale, seconds)[0]

    def run_with_slowest_second(self, server: Server, scale: int, seconds: int) -> tuple[Sample, Sample]:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            logging = ["-l", f"--log-prefix={folder / 'latencies'}", f"--sampling-rate={self.logged}"]
            process = start([*self.command(server, scale, seconds, folder), *logging])
            cores = busy_cores(server, seconds)
            rate = runs_per_second(finish(process)) * self.operations
            runs = [line.split() for log in folder.glob("latencies*") for line in log.read_text().splitlines()]
        if not all(fields[2].isdigit() for fields in runs):
            raise Failure("transactions have failed")
        latencies = sorted(int(fields[2]) for fields in runs)
        whole = sample(rate, latencies[int(len(latencies) * self.quantile)] / 1000 if latencies else None, cores)
        ended = Counter(int(fields[4]) for fields in runs)
        # The first and the last second are incomplete.
        inner = range(min(ended, default=0) + 1, max(ended, default=0))
        fewest = min((ended[second] for second in inner), default=0)
        return whole, Sample(fewest * self.operations / self.logged, None, None)


def initialize(server: Server, scale: int) -> Sample:
    """Creates, loads and indexes pgbench's tables. Those of an earlier turn are dropped before the clock starts."""
    finish(start(["pgbench", "-i", "-I", "d", server.conninfo()]))
    began, before = time.monotonic(), server.cpu_seconds()
    finish(start(["pgbench", "-i", "-q", "-s", str(scale), server.conninfo()]))
    seconds = time.monotonic() - began
    return sample(100_000 * scale / seconds, None, (server.cpu_seconds() - before) / seconds)


def sql(server: Server, *statements: str) -> None:
    commands = [f"--command={statement}" for statement in statements]
    finish(start(["psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", *commands, server.conninfo()]))


@contextlib.contextmanager
def open_snapshot(server: Server, query: str) -> Iterator[None]:
    """Keeps a REPEATABLE READ transaction open. Its query gives one row, which must be the same at the end."""
    command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", server.conninfo()]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin is not None and process.stdout is not None
        print(f"BEGIN ISOLATION LEVEL REPEATABLE READ; {query};", file=process.stdin, flush=True)
        if not (first := process.stdout.readline()):
            raise Failure(f"{query} has failed")
        yield
        if (last := process.communicate(f"{query};\n", timeout=GRACE_SECONDS)[0]) != first:
            raise Failure(f"{query} gave {first!r}, and then {last!r} at the same snapshot")


def has_jobs(server: Server) -> bool:
    """Whether distdb is splitting, moving or converting something."""
    return finish(start(["psql", "-XAt", "--command=SELECT count(*) FROM system.jobs", server.conninfo()])).strip() != "0"


def loadtest(binary: Path, server: Server, arguments: list[str], seconds: int) -> Sample:
    """The p99 is that of the most frequent kind of operation, or for TPC-C that of New-Order."""
    times = ["--warm-up", str(WARM_UP_SECONDS), "--duration", str(seconds)]
    process = start([str(binary), *arguments, *times, "--json", "-"])
    assert process.stderr is not None
    before = []
    while (line := process.stderr.readline()) and "starting the clients" not in line:
        before.append(line)
    if not line:
        raise Failure(f"the load tester ended with {process.wait()}: {''.join(before[-5:])}")
    time.sleep(WARM_UP_SECONDS)
    cores = busy_cores(server, seconds)
    found = json.loads(finish(process))["targets"][0]
    if found["failed"]:
        raise Failure(f"{found['failed']} operations have failed: {found['errors']}")
    main = max(found["latencies"], key=lambda kind: (kind["kind"] == "new-order", kind["count"]), default=None)
    return sample(found["operations_per_s"], main and main["service"]["p99"], cores)


def valkey_benchmark(server: Server, test: str, keys: int, seconds: int) -> Sample:
    """Four connections with pipelines of 32, and values of 100 bytes."""
    ((host, port),) = server.addresses
    command = ["valkey-benchmark", "-h", host, "-p", str(port), "-c", "4", "-P", "32", "-d", "100", "-r", str(keys)]
    process = start([*command, "-t", test, "--duration", str(seconds), "--csv"])
    cores = busy_cores(server, seconds)
    found = next(csv.DictReader(finish(process).splitlines()))
    return sample(float(found["rps"]), float(found["p99_latency_ms"]), cores)


def compare(binary: Path, folder: Path, arguments: list[str]) -> dict[tuple[str, str], list[Sample]]:
    """The turns by workload and engine. The CPU time is that of the whole process, with its clients."""
    result = folder / "compare.json"
    finish(start([str(binary), *arguments, "--folder", str(folder), "--json", str(result)]))
    turns: dict[tuple[str, str], list[Sample]] = {}
    for it in json.loads(result.read_text())["outcomes"]:
        turn = Sample(it["operations_per_second"], it["p99"] / 1000, it["cpu_seconds"])
        turns.setdefault((it["workload"], it["engine"]), []).append(turn)
    return turns
