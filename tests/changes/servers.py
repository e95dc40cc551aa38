"""Starts nodes, clusters, PostgreSQL 18 and other processes on loopback for the tests in this folder.

A test is a function that takes `Servers`. A script ends with `sys.exit(main([its tests]))`, and is run as

    python -B tests/changes/SCRIPT.py DISTDB [TEST...]

POSTGRES18_BIN and SEAWEEDFS_BIN name the folders of those programs, and DISTDB_TEST_PORTS=FIRST-LAST the ports to use.
"""

import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import Any, TypeVar

import psycopg

HOST = "127.0.0.1"
# Only ends a wait that hangs.
PATIENCE_SECONDS = 120
TAKEN_PORTS: set[int] = set()
PORTS_LOCK = threading.Lock()

T = TypeVar("T")
Row = tuple[Any, ...]
Command = Sequence[str | int | Path]


def wait_for(what: str, condition: Callable[[], T | None]) -> T:
    """Polls until the condition gives a true value, and returns that."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {what}")
        time.sleep(0.05)
    return value


def program(variable: str, name: str) -> Path:
    if variable not in os.environ:
        raise OSError(f"set {variable} to the folder that has {name}")
    return Path(os.environ[variable]) / name


def postgres_program(name: str) -> Path:
    return program("POSTGRES18_BIN", name)


def is_free(port: int) -> bool:
    with suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        tcp.bind((HOST, port))
        udp.bind((HOST, port))
        return True
    return False


class Process:
    """A background process, whose standard output and error go to one file."""

    def __init__(self, command: Command, log: Path, **options: Any) -> None:
        self.log = log
        with log.open("wb") as file:
            self.child = subprocess.Popen(
                list(map(str, command)),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
                **options,
            )

    def output(self) -> str:
        return self.log.read_text(encoding="utf-8", errors="replace")

    def is_running(self) -> bool:
        return self.child.poll() is None

    def wait(self) -> int:
        return self.child.wait(PATIENCE_SECONDS)

    def wait_for(self, what: str, condition: Callable[[], T | None]) -> T:
        """Like `wait_for`, but fails as soon as the process has ended."""

        def checked() -> T | None:
            was_running, value = self.is_running(), condition()
            assert value or was_running, f"{self.log.stem} ended before {what}:\n{self.output()[-4000:]}"
            return value

        return wait_for(what, checked)

    def wait_for_output(self, text: str) -> None:
        self.wait_for(f"the output {text!r}", lambda: text in self.output())

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        self.child.send_signal(how)
        return self.wait()

    def kill(self) -> None:
        if self.is_running():
            with suppress(ProcessLookupError):
                os.killpg(self.child.pid, signal.SIGKILL)
        self.wait()


class Server:
    """A server of the PostgreSQL protocol. Its superuser and its first database have the same name."""

    superuser: str
    pg_port: int
    process: Process

    def url(self, database: str | None = None, user: str | None = None) -> str:
        return f"postgresql://{user or self.superuser}@{HOST}:{self.pg_port}/{database or self.superuser}"

    def connect(self, database: str | None = None, user: str | None = None) -> psycopg.Connection[Row]:
        return psycopg.connect(self.url(database, user), autocommit=True, client_encoding="UTF8")

    def sql(self, statements: str, database: str | None = None) -> list[Row]:
        """Runs statements on a new connection, and returns the rows of the last one."""
        with self.connect(database) as connection:
            cursor = connection.execute(statements.encode())
            while cursor.nextset():
                pass
            return cursor.fetchall() if cursor.description else []

    def value(self, query: str, database: str | None = None) -> Any:
        return self.sql(query, database)[0][0]

    def is_ready(self) -> bool:
        with suppress(psycopg.OperationalError):
            return bool(self.sql("SELECT 1"))
        return False

    def wait(self) -> None:
        self.process.wait_for("the server was ready", self.is_ready)


class Node(Server):
    superuser = "distdb"

    def __init__(self, servers: "Servers", name: str, flags: Command, cores: int, data: Path | None = None) -> None:
        self.servers, self.name = servers, name
        self.pg_port, self.http_port, self.port = servers.ports(), servers.ports(), servers.ports(cores)
        self.data = data or servers.folder / f"data-{self.pg_port}"
        self.flags: list[str | int | Path] = ["--node-id", name, "--data-dir", self.data, "--cores", cores, *flags]
        self.flags += ["--pg-port", self.pg_port, "--http-port", self.http_port, "--port", self.port, "--cpus", "none"]
        if "--memory" not in flags:
            self.flags += ["--memory", f"{512 * cores}MiB"]

    def start(self, wait: bool = True) -> None:
        self.process = self.servers.spawn(self.name, [self.servers.binary, "start", *self.flags])
        if wait:
            self.wait()

    def is_ready(self) -> bool:
        with suppress(OSError, HTTPException), closing(HTTPConnection(HOST, self.http_port, timeout=5)) as http:
            http.request("GET", "/ready")
            return http.getresponse().status == 200
        return False

    def kill(self) -> None:
        self.process.kill()

    def stop(self) -> None:
        assert self.process.stop() == 0, self.process.output()


class Postgres(Server):
    """PostgreSQL 18 with `wal_level = logical`, which trusts every client on loopback."""

    superuser = "postgres"

    def __init__(self, servers: "Servers", settings: Sequence[str]) -> None:
        self.servers, self.pg_port = servers, servers.ports()
        self.data = servers.folder / f"postgres-{self.pg_port}"
        self.settings = [f"port={self.pg_port}", f"listen_addresses={HOST}", "unix_socket_directories=", "fsync=off"]
        self.settings += ["wal_level=logical", "wal_retrieve_retry_interval=200ms", "wal_writer_delay=20ms"]
        self.settings += ["timezone=UTC", *settings]
        self.data.mkdir()
        self.account: dict[str, Any] = {}
        # PostgreSQL refuses to run as root.
        if os.getuid() == 0:
            account = pwd.getpwnam("nobody")
            self.account = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
            shutil.chown(self.data, account.pw_uid)
        flags = ["-U", self.superuser, "-A", "trust", "-E", "UTF8", "--locale", "C", "-N"]
        initdb = servers.spawn("initdb", [postgres_program("initdb"), "-D", self.data, *flags], **self.account)
        assert initdb.wait() == 0, initdb.output()

    def start(self) -> None:
        command: Command = [postgres_program("postgres"), "-D", self.data, *(f"--{it}" for it in self.settings)]
        self.process = self.servers.spawn("postgres", command, **self.account)
        self.servers.cleanup.callback(self.kill)
        self.wait()

    def kill(self) -> None:
        """An immediate shutdown. SIGKILL would leave the backends and their shared memory behind."""
        self.process.stop(signal.SIGQUIT)


class Servers:
    """The processes and the folder of one test. `cleanup` ends and removes them."""

    def __init__(self, binary: Path, cleanup: ExitStack) -> None:
        self.binary, self.cleanup = binary, cleanup
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="distdb-changes-")))
        self.folder.chmod(0o755)
        # Nothing else is inherited: a variable could point a command at another server.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        # A command without credentials would ask the machine's metadata service for some.
        self.environment["AWS_EC2_METADATA_DISABLED"] = "true"
        self.processes: list[Process] = []

    def ports(self, count: int = 1) -> int:
        """The first of `count` consecutive ports that are free for TCP and UDP."""
        first, last = map(int, os.environ.get("DISTDB_TEST_PORTS", "21000-25999").split("-"))
        for _ in range(1000):
            base = random.randint(first, last + 1 - count)
            wanted = range(base, base + count)
            with PORTS_LOCK:
                if TAKEN_PORTS.isdisjoint(wanted) and all(map(is_free, wanted)):
                    TAKEN_PORTS.update(wanted)
                    self.cleanup.callback(TAKEN_PORTS.difference_update, wanted)
                    return base
        raise OSError(f"no free ports from {first} to {last}")

    def spawn(self, name: str, command: Command, env: Mapping[str, str] | None = None, **options: Any) -> Process:
        log = self.folder / f"{name}-{len(self.processes)}.log"
        process = Process(command, log, cwd=self.folder, env={**self.environment, **(env or {})}, **options)
        self.processes.append(process)
        self.cleanup.callback(process.kill)
        return process

    def run(self, command: Command, env: Mapping[str, str] | None = None, fails: bool = False) -> str:
        """Runs a command that must succeed, or must fail, and returns its standard output and error."""
        process = self.spawn("command", command, env)
        status = process.wait()
        assert (status != 0) == fails, f"{' '.join(map(str, command))} ended with {status}:\n{process.output()}"
        return process.output()

    def distdb(self, *arguments: str | int | Path, env: Mapping[str, str] | None = None, fails: bool = False) -> str:
        return self.run([self.binary, *arguments], env, fails)

    def node(self, *flags: str | int | Path, cores: int = 1, data: Path | None = None) -> Node:
        node = Node(self, "node1", flags, cores, data)
        node.start()
        return node

    def cluster(self, *flags: str | int | Path, size: int = 3, cores: int = 1) -> list[Node]:
        certs = self.folder / f"certs-{len(self.processes)}"
        nodes = [Node(self, f"node{number + 1}", [*flags, "--certs-dir", certs], cores) for number in range(size)]
        self.distdb("cert", "init", "--certs-dir", certs)
        for node in nodes:
            self.distdb("cert", "node", "--certs-dir", certs, "--node-id", node.name, "--host", HOST)
            node.flags += ["--join", ",".join(f"{HOST}:{member.port}" for member in nodes)]
            node.start(wait=False)
        for node in nodes:
            node.wait()
        return nodes

    def postgres(self, *settings: str) -> Postgres:
        """Each setting is `name=value`."""
        postgres = Postgres(self, settings)
        postgres.start()
        return postgres

    def show_logs(self) -> None:
        for process in self.processes:
            if process.is_running() or process in self.processes[-3:]:
                print(f"--- {process.log.name}", *process.output().splitlines()[-15:], sep="\n")


def passes(test: Callable[[Servers], None], binary: Path, cleanup: ExitStack) -> bool:
    with cleanup:
        servers, start = Servers(binary, cleanup), time.monotonic()
        try:
            test(servers)
        except Exception:  # noqa: BLE001 (the other tests still run)
            print(f"FAIL: {test.__name__}\n{traceback.format_exc()}", flush=True)
            servers.show_logs()
            return False
        print(f"ok: {test.__name__} ({time.monotonic() - start:.1f} s)", flush=True)
    return True


def main(tests: Sequence[Callable[[Servers], None]], workers: int = 1) -> int:
    """Runs the tests that the command line names, or all, `workers` at a time. Returns the exit status."""
    by_name = {test.__name__: test for test in tests}
    names = sys.argv[2:] or list(by_name)
    if len(sys.argv) < 2 or not by_name.keys() >= set(names):
        sys.exit(f"Usage: {sys.argv[0]} DISTDB [{' | '.join(by_name)}]...")
    # The processes are in sessions of their own, so they must be stopped also when `timeout` ends this script.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    binary = Path(sys.argv[1]).resolve(strict=True)
    with ExitStack() as cleanups, ThreadPool(workers) as pool:
        runs = [(by_name[name], binary, cleanups.enter_context(ExitStack())) for name in names]
        outcomes = pool.starmap(passes, runs, 1) if workers > 1 else [passes(*run) for run in runs]
    failed = outcomes.count(False)
    print(f"{len(names) - failed} passed, {failed} failed")
    return 1 if failed else 0
