"""Starts and stops the servers, on loopback and in new directories, and reads their CPU time."""

import contextlib
import os
import pwd
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from peers import ROOT

sys.path[1:1] = [str(ROOT / "benches"), str(ROOT / "tests")]
from cluster import start_etcd
from faults import Cluster
from faults import Failure as NodeFailure

HOST = "127.0.0.1"
START_SECONDS_MAX = 60
STOP_SECONDS_MAX = 60
# The number of nodes, and whether they are a cluster.
SHAPES = {"single": (1, False), "one": (1, True), "three": (3, True)}


class Failure(Exception):
    """A server or a client has failed. The other rows are still measured."""


@dataclass
class Server:
    name: str
    pids: list[int]
    # Where each node takes SQL, or the peer's own protocol.
    addresses: list[tuple[str, int]]
    # The load tester's URL for distdb's driver, or for each member of etcd.
    key_value_urls: list[str] = field(default_factory=list)

    def conninfo(self) -> str:
        hosts, ports = (",".join(map(str, part)) for part in zip(*self.addresses, strict=True))
        return f"host={hosts} port={ports} user=postgres dbname=distdb sslmode=disable load_balance_hosts=random"

    def sql_urls(self) -> list[str]:
        return [f"postgresql://postgres@{host}:{port}/distdb" for host, port in self.addresses]

    def cpu_seconds(self) -> float:
        return sum(map(cpu_ticks, self.pids)) / os.sysconf("SC_CLK_TCK")


def cpu_ticks(pid: int) -> int:
    """Of a process and its descendants, living or ended."""
    try:
        times = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:15]
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return 0
    return sum(map(int, times)) + sum(cpu_ticks(int(child)) for child in children)


@dataclass
class Machine:
    """What all servers get."""

    folder: Path
    ports: Iterator[int]
    cores: int
    memory_mib: int

    def new_folder(self, name: str) -> Path:
        folder = self.folder / name.replace(" ", "-")
        folder.mkdir()
        return folder


def wait_until(probe: list[str], what: str) -> None:
    deadline = time.monotonic() + START_SECONDS_MAX
    while subprocess.run(probe, capture_output=True, check=False).returncode != 0:
        if time.monotonic() > deadline:
            raise Failure(f"{what} has not started; --keep keeps its log")
        time.sleep(0.1)


@contextlib.contextmanager
def running(command: list[str], folder: Path, stop: signal.Signals, **options: Any) -> Iterator[int]:
    with (
        (folder / "log").open("ab") as log,
        subprocess.Popen(command, cwd=folder, stdout=log, stderr=log, **options) as process,
    ):
        try:
            yield process.pid
        finally:
            process.send_signal(stop)


@contextlib.contextmanager
def postgres(machine: Machine, name: str = "PostgreSQL", standbys: int = 0) -> Iterator[Server]:
    """With its defaults, but for the memory and the connections of the largest row. A commit waits for any one streaming standby."""
    folder, port = machine.new_folder(name.lower()), next(machine.ports)
    owner: dict[str, Any] = {}
    if os.getuid() == 0:
        # It refuses to run as root.
        user = pwd.getpwnam("nobody")
        owner = {"user": user.pw_uid, "group": user.pw_gid}
        os.chown(folder, user.pw_uid, user.pw_gid)
    creation = ["initdb", "-D", "data", "-U", "postgres", "-A", "trust", "--locale=C", "--encoding=UTF8"]
    subprocess.run(creation, cwd=folder, check=True, stdout=subprocess.DEVNULL, **owner)
    command = ["postgres", "-h", HOST, "-k", ""]
    command += ["-c", f"shared_buffers={machine.memory_mib}MB", "-c", "max_connections=200"]
    command += ["-c", "synchronous_standby_names=ANY 1 (*)"] if standbys else []
    primary = ["-h", HOST, "-p", str(port), "-U", "postgres"]
    with contextlib.ExitStack() as stack:

        def start(data: str, port: int) -> int:
            pid = stack.enter_context(running([*command, "-D", data, "-p", str(port)], folder, signal.SIGQUIT, **owner))
            wait_until(["pg_isready", "-h", HOST, "-p", str(port)], name)
            return pid

        pids = [start("data", port)]
        for standby in (f"standby{number}" for number in range(standbys)):
            # The slot keeps the log for the standby that commits do not wait for.
            copy = ["pg_basebackup", *primary, "-D", standby, "-R", "--checkpoint=fast", "--create-slot", "-S", standby]
            subprocess.run(copy, cwd=folder, check=True, **owner)
            pids.append(start(standby, next(machine.ports)))
        wait_until(["createdb", *primary, "distdb"], name)
        yield Server(name, pids, [(HOST, port)])


@contextlib.contextmanager
def floor(machine: Machine) -> Iterator[Server]:
    """Sends canned replies, and syncs one block before it answers commits. No server can be much faster beside pgbench."""
    folder, port = machine.new_folder("floor"), next(machine.ports)
    subprocess.run(["cc", "-O2", "-pthread", "-o", "pgfloor", ROOT / "benches" / "pgfloor.c"], cwd=folder, check=True)
    with running(["./pgfloor", str(port), str(machine.cores), "commits"], folder, signal.SIGKILL) as pid:
        wait_until(["pg_isready", "-h", HOST, "-p", str(port)], "pgfloor")
        yield Server("floor", [pid], [(HOST, port)])


@contextlib.contextmanager
def valkey(machine: Machine) -> Iterator[Server]:
    """It syncs before it acknowledges, as distdb does."""
    folder, port = machine.new_folder("valkey"), next(machine.ports)
    command = ["valkey-server", "--bind", HOST, "--port", str(port), "--save", ""]
    with running([*command, "--appendonly", "yes", "--appendfsync", "always"], folder, signal.SIGKILL) as pid:
        wait_until(["valkey-cli", "-h", HOST, "-p", str(port), "ping"], "Valkey")
        yield Server("Valkey", [pid], [(HOST, port)])


@contextlib.contextmanager
def etcd(machine: Machine) -> Iterator[Server]:
    processes, urls = start_etcd(str(machine.new_folder("etcd")), [next(machine.ports) for _ in range(6)])
    try:
        endpoints = ",".join(url.removeprefix("etcd://") for url in urls)
        wait_until(["etcdctl", "--endpoints", endpoints, "endpoint", "health"], "etcd")
        yield Server("etcd", [process.pid for process in processes], [], urls)
    finally:
        for process in processes:
            process.kill()
            process.wait()


@contextlib.contextmanager
def distdb(machine: Machine, name: str, shape: str, binary: Path, defaults: str | None) -> Iterator[Server]:
    """A single node and a cluster of one get all cores, and each of three nodes gets one."""
    folder, (count, is_cluster) = machine.new_folder(name), SHAPES[shape]
    (folder / "distdb").symlink_to(binary)
    cores = machine.cores if count == 1 else 1
    flags = ["--log", "warn", *(["--defaults", defaults] if defaults else [])]
    cluster = Cluster(str(folder), str(folder), count, cores, flags, f"{machine.memory_mib}MiB")
    cluster.is_alone = not is_cluster
    for node in cluster.nodes:
        # Each core listens for other nodes and drivers on a port of its own.
        node.pg_port, node.http_port, node.port, *_ = (next(machine.ports) for _ in range(2 + cores))
    certificate = [str(binary), "cert", "client", "--certs-dir", cluster.certs, "--name", "bench"]
    subprocess.run(certificate, check=True, stdout=subprocess.DEVNULL)
    try:
        try:
            cluster.start()
        except NodeFailure as failure:
            raise Failure(f"{name}: {failure}; --keep keeps its log") from failure
        first, pids = cluster.nodes[0], [node.process.pid for node in cluster.nodes]
        driver = f"distdb://{first.host}:{first.port}?certs={cluster.certs}&name=bench"
        yield Server(name, pids, [(node.host, node.pg_port) for node in cluster.nodes], [driver])
        # An instrumented node (benches/pgo.py) writes its counts only if it exits by itself.
        for node in cluster.nodes:
            node.process.terminate()
        for node in cluster.nodes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                node.process.wait(STOP_SECONDS_MAX)
    finally:
        cluster.stop()
