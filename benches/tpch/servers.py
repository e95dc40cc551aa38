"""Starts the servers that `run.py` compares, on loopback and in a temporary folder."""
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import psycopg

START_SECONDS = 60
Connection = psycopg.Connection[tuple[Any, ...]]


@dataclass
class Server:
    port: int
    # The process that does the work of all sessions; `None` if each session has its own.
    process: int | None

    def connect(self) -> Connection:
        return psycopg.connect(f'host=127.0.0.1 port={self.port} user=postgres dbname=postgres', autocommit=True, prepare_threshold=None)

    def cpu_seconds(self, connection: Connection) -> float:
        """What all threads that serve a session have used so far."""
        tasks = Path(f'/proc/{self.process or connection.info.backend_pid}/task')
        return sum(int((task / 'schedstat').read_text().split()[0]) for task in tasks.iterdir()) / 1e9


@dataclass
class Launcher:
    distdb: Path
    postgres: Path
    first_port: int
    memory_mib: int

    def __post_init__(self) -> None:
        self.numbers = count()

    def ports(self) -> int:
        """The first of a block of 50 unused ports."""
        port = self.first_port + 50 * next(self.numbers)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(('127.0.0.1', port))
        return port

    def node(self, folder: Path, port: int, flags: list[str], cpu: int | None = None) -> subprocess.Popen[bytes]:
        pinned = [] if cpu is None else ['taskset', '-c', str(cpu)]
        ports = ['--pg-port', str(port), '--http-port', str(port + 1), '--port', str(port + 2)]
        own = ['--data-dir', str(folder / str(port)), '--memory', f'{self.memory_mib}MiB']
        with (folder / f'{port}.log').open('w') as log:
            return subprocess.Popen([*pinned, str(self.distdb), 'start', *ports, *own, *flags], stdout=log, stderr=log)

    @contextmanager
    def single(self) -> Iterator[Server]:
        """distdb on all cores."""
        port = self.ports()
        with tempfile.TemporaryDirectory(dir='/var/tmp') as name, running(self.node(Path(name), port, [])) as process:
            yield ready(Server(port, process.pid), process, Path(name) / f'{port}.log')

    @contextmanager
    def cluster(self, nodes: int) -> Iterator[Server]:
        """Nodes of one core each, with one replica of each row. Gives the first."""
        first, cpus = self.ports(), sorted(os.sched_getaffinity(0))
        ports = [first + 10 * number for number in range(nodes)]
        with tempfile.TemporaryDirectory(dir='/var/tmp') as name, ExitStack() as stack:
            folder, certs = Path(name), ['--certs-dir', f'{name}/certs']
            common = [*certs, '--cores', '1', '--replication-factor', '1', '--join', ','.join(f'127.0.0.1:{port + 2}' for port in ports)]
            subprocess.run([str(self.distdb), 'cert', 'init', *certs], check=True, capture_output=True)
            processes = []
            for number, port in enumerate(ports):
                own = ['--node-id', f'node{number + 1}', '--host', '127.0.0.1']
                subprocess.run([str(self.distdb), 'cert', 'node', *certs, *own], check=True, capture_output=True)
                if nodes == 1:
                    # A cluster of one grows from a single node.
                    with running(self.node(folder, port, [*own, '--cores', '1'], cpus[0])) as single:
                        ready(Server(port, single.pid), single, folder / f'{port}.log')
                processes.append(stack.enter_context(running(self.node(folder, port, own + common, cpus[number % len(cpus)]))))
            servers = [ready(Server(port, each.pid), each, folder / f'{port}.log') for port, each in zip(ports, processes, strict=True)]
            yield servers[0]

    @contextmanager
    def postgresql(self) -> Iterator[Server]:
        """With half of the memory as shared buffers. It refuses to run as root, so root starts it as the user postgres."""
        port, user = self.ports(), 'postgres' if os.getuid() == 0 else None
        with tempfile.TemporaryDirectory(dir='/var/tmp') as name:
            if user:
                shutil.chown(name, user)
            data, log = ['-D', f'{name}/data'], Path(name) / 'log'
            create = [str(self.postgres / 'initdb'), *data, '-U', 'postgres', '-A', 'trust', '--locale=C', '--encoding=UTF8', '--no-sync']
            subprocess.run(create, check=True, capture_output=True, user=user, cwd=name)
            settings = ['-p', str(port), '-h', '127.0.0.1', '-k', name, '-c', f'shared_buffers={self.memory_mib // 2}MB']
            with log.open('w') as output:
                process = subprocess.Popen([str(self.postgres / 'postgres'), *data, *settings], stderr=output, user=user, cwd=name)
            with running(process):
                yield ready(Server(port, None), process, log)


@contextmanager
def running(process: subprocess.Popen[bytes]) -> Iterator[subprocess.Popen[bytes]]:
    try:
        yield process
    finally:
        # SIGINT stops both kinds of server without waiting long for their clients.
        process.send_signal(signal.SIGINT)
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def ready(server: Server, process: subprocess.Popen[bytes], log: Path) -> Server:
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        try:
            with server.connect() as connection:
                connection.execute('SELECT 1')
            return server
        except psycopg.OperationalError:
            time.sleep(0.2)
    raise RuntimeError(f'a server did not start:\n{log.read_text()[-2000:]}')
