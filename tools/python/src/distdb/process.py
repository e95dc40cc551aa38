"""The `distdb` program as a child process."""

import atexit
import os
import random
import shutil
import socket
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path

from .errors import Error

# Below the ports that Linux gives to outgoing connections.
PORTS = range(10_000, 20_000)
STOP_SECONDS = 60
LOG_TAIL_BYTES = 1000
# Not the global generator: two programs with the same seed would choose the same ports.
RANDOM = random.SystemRandom()


class PortFinder:
    """It goes round the range, because a port that it has just given out may not be open yet."""

    def __init__(self) -> None:
        self._reset()
        # Or all forks would choose the same ports.
        os.register_at_fork(after_in_child=self._reset)

    def _reset(self) -> None:
        self._next, self._lock = RANDOM.choice(PORTS), threading.Lock()

    def take(self, count: int = 1) -> int:
        """The first of `count` consecutive free ports."""
        with self._lock:
            for _ in PORTS[::count]:
                first = self._next if self._next + count in PORTS else PORTS.start
                self._next = first + count
                if are_free(first, count):
                    return first
        raise Error("53000", f"no port from {PORTS.start} to {PORTS.stop} is free", "Give the ports as options.")


free_ports = PortFinder().take


def are_free(first: int, count: int) -> bool:
    try:
        for port in range(first, first + count):
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(type=kind) as probe:
                    probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def command_line(command: str, flags: Mapping[str, object]) -> list[str]:
    program = shutil.which("distdb")
    if program is None:
        hint = "Install it with `cargo install --locked --path .`, or add target/release to PATH."
        raise Error("58P01", "the program distdb is not on PATH", hint)
    words = [f"--{name.replace('_', '-')}={value}" for name, value in flags.items() if value is not None]
    return [program, *command.split(), *words]


def variables_without_settings() -> dict[str, str]:
    """A setting such as DISTDB_WAL_DIR is meant for one node, not for each of a cluster."""
    return {name: text for name, text in os.environ.items() if not name.startswith("DISTDB_")}


def run(command: str, **flags: object) -> None:
    words = command_line(command, flags)
    done = subprocess.run(words, env=variables_without_settings(), capture_output=True, text=True, check=False)
    if done.returncode:
        raise Error("58000", f"distdb {command} failed", detail=done.stderr.strip())


class Process:
    """A server that does not outlive this interpreter, even if that is killed."""

    def __init__(self, words: list[str], variables: Mapping[str, str], log: Path) -> None:
        self._log, self._parent, self.is_stopping = log, os.getpid(), False
        log.parent.mkdir(parents=True, exist_ok=True)
        log.touch(mode=0o600)
        # In sessions of their own, so that Ctrl-C in an interactive interpreter does not stop them.
        with log.open("ab") as file:
            self._log_start = file.tell()
            self._child = subprocess.Popen(
                words, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True
            )
            self.pid = self._child.pid
            # The pipe closes when this interpreter ends. PR_SET_PDEATHSIG would fire at the end of the calling thread.
            watch = ["/bin/sh", "-c", f"read line || kill {self.pid}"]
            self._watchdog = subprocess.Popen(
                watch, stdin=subprocess.PIPE, stdout=file, stderr=file, start_new_session=True
            )
        atexit.register(self.stop)

    def log_tail(self) -> str:
        with self._log.open("rb") as file:
            file.seek(max(self._log_start, self._log.stat().st_size - LOG_TAIL_BYTES))
            return file.read().decode(errors="replace").strip()

    def is_running(self) -> bool:
        if os.getpid() != self._parent:
            # In a fork, `poll` takes the process for ended, because it is not a child.
            return Path(f"/proc/{self.pid}/exe").exists()
        has_ended = self._child.poll() is not None
        if has_ended and self._watchdog.returncode is None:
            # Another process may now get the id.
            self._watchdog.communicate(b"\n")
            atexit.unregister(self.stop)
        return not has_ended

    def require_running(self, name: str) -> None:
        if not self.is_running():
            raise Error("58000", f"{name} ended with status {self._child.returncode}", detail=self.log_tail())

    def terminate(self) -> None:
        # A second signal would cut the shutdown short.
        if not self.is_stopping:
            self.is_stopping = True
            self._child.terminate()

    def stop(self) -> None:
        # A forked interpreter inherits the exit handler.
        if os.getpid() != self._parent:
            return
        self.terminate()
        try:
            self._child.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self._child.kill()
            self._child.wait()
        self.is_running()
