#!/usr/bin/env python3
"""Runs the commands of docs/tutorial.md, and compares their output with the page's.

Usage: tests/tutorial.py DISTDB

In a `console` block, `$ ` begins a command, `> ` continues it, and the other lines are its output, in which `…` stands
for any text. A command must succeed unless its output begins with `ERROR`. `distdb demo` runs in the background, in
place of the one before it. Free ports replace those of the page; DISTDB_TEST_PORTS=FIRST-LAST gives their range.
"""

import os
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

PAGE = Path(__file__).resolve().parents[1] / "docs/tutorial.md"
DEMO = "distdb demo"
NODES = 3
# The page's ports of the first node, and the distance between the UDP ports of the demo's nodes.
PG_PORT, HTTP_PORT, UDP_STRIDE = 5433, 8000, 32
# Only ends a command that hangs.
PATIENCE_SECONDS = 120


@dataclass(frozen=True)
class Step:
    command: str
    output: str = ""


def parse(page: str) -> list[Step]:
    steps: list[Step] = []
    for language, block in re.findall(r"^```(\w*)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL):
        if language != "console" or not block.startswith("$ "):
            raise ValueError(f"this block would not be run:\n{block}")
        for line in block.splitlines():
            if line.startswith("$ "):
                steps.append(Step(line[2:]))
            elif line.startswith("> "):
                steps[-1] = replace(steps[-1], command=f"{steps[-1].command}\n{line[2:]}")
            else:
                steps[-1] = replace(steps[-1], output=f"{steps[-1].output}{line}\n")
    return steps


def matches(expected: str, actual: str) -> bool:
    pattern = ".*".join(re.escape(part) for part in expected.strip().split("…"))
    return re.fullmatch(pattern, actual.strip(), re.DOTALL) is not None


def free_ports() -> int:
    """The first of 2 * NODES free TCP ports. The demo's UDP ports from that number on are free too."""
    first, last = map(int, os.environ.get("DISTDB_TEST_PORTS", "21000-25999").split("-"))
    for _ in range(100):
        base = random.randint(first, last - NODES * UDP_STRIDE)
        wanted = [(socket.SOCK_STREAM, base + number) for number in range(2 * NODES)]
        wanted += [(socket.SOCK_DGRAM, base + node * UDP_STRIDE) for node in range(NODES)]
        with suppress(OSError), ExitStack() as sockets:
            for kind, port in wanted:
                sockets.enter_context(socket.socket(type=kind)).bind(("127.0.0.1", port))
            return base
    raise OSError(f"no free ports from {first} to {last}")


def kill_group(process: subprocess.Popen[str]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class Terminals:
    """The reader's two terminals: one for the demo, and one for all other commands."""

    def __init__(self, binary: Path, folder: Path) -> None:
        self.folder = folder
        self.demo: subprocess.Popen[str] | None = None
        self.base = free_ports()
        self.ports = {PG_PORT + node: self.base + node for node in range(NODES)}
        self.ports |= {HTTP_PORT + node: self.base + NODES + node for node in range(NODES)}
        (folder / "bin").mkdir()
        (folder / "bin/distdb").symlink_to(binary)
        # Nothing else is inherited: a variable could point a command at another node, or curl at a proxy.
        self.environment = {
            "PATH": f"{folder / 'bin'}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(folder),
            "DISTDB_PG_PORT": str(self.ports[PG_PORT]),
            "DISTDB_HTTP_PORT": str(self.ports[HTTP_PORT]),
        }

    def spawn(self, command: str, output: int) -> subprocess.Popen[str]:
        return subprocess.Popen(
            ["bash", "-o", "pipefail", "-c", command],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            encoding="utf-8",
            start_new_session=True,
        )

    def start_demo(self) -> str | None:
        self.stop_demo()
        log = self.folder / "demo.log"
        flags = f"--pg-port {self.ports[PG_PORT]} --http-port {self.ports[HTTP_PORT]} --port {self.base}"
        with log.open("w") as file:
            self.demo = self.spawn(f"exec {DEMO} {flags}", file.fileno())
        deadline = time.monotonic() + PATIENCE_SECONDS
        while b"The cluster is ready" not in log.read_bytes():
            if self.demo.poll() is not None or time.monotonic() > deadline:
                return f"the cluster did not start:\n{log.read_text()}"
            time.sleep(0.1)
        return None

    def stop_demo(self) -> None:
        demo, self.demo = self.demo, None
        if demo is not None:
            try:
                demo.send_signal(signal.SIGINT)
                demo.wait(PATIENCE_SECONDS)
            finally:
                kill_group(demo)

    def check(self, step: Step) -> str | None:
        """Runs a step, and returns how it differs from the page, if it does."""
        if step.command == DEMO:
            return self.start_demo()
        command = re.sub(r"\b\d{4}\b", lambda number: str(self.ports.get(int(number[0]), number[0])), step.command)
        process = self.spawn(command, subprocess.PIPE)
        try:
            output, errors = process.communicate(timeout=PATIENCE_SECONDS)
        except subprocess.TimeoutExpired:
            return "it did not end"
        finally:
            kill_group(process)
        must_fail = step.output.startswith("ERROR")
        if (process.returncode != 0) == must_fail and matches(step.output, errors if must_fail else output):
            return None
        return f"expected:\n{step.output}got, with exit status {process.returncode}:\n{output}{errors}"


def check_page(terminals: Terminals, steps: list[Step]) -> tuple[int, int]:
    """Counts the checks that pass and fail. It stops at a failed step, because the later ones build on it."""
    for passed, step in enumerate(steps):
        if difference := terminals.check(step):
            print(f"FAIL: {step.command}\n{difference}")
            return passed, 1
    controls = {
        "a wrong result": replace(steps[-1], output=f"1{steps[-1].output}"),
        "an unexpected error": Step("distdb sql -c 'SELECT 1 / 0'"),
        "a missing error": Step("distdb sql -c 'SELECT 1'", "ERROR…"),
    }
    missed = [name for name, step in controls.items() if terminals.check(step) is None]
    for name in missed:
        print(f"FAIL: the control with {name} was not noticed")
    return len(steps) + len(controls) - len(missed), len(missed)


def main() -> int:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    # The nodes are in a session of their own, so they must be stopped also when `timeout` ends this script.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    steps = parse(PAGE.read_text(encoding="utf-8"))
    with tempfile.TemporaryDirectory(prefix="distdb-tutorial-") as folder:
        terminals = Terminals(Path(sys.argv[1]).resolve(strict=True), Path(folder))
        try:
            passed, failed = check_page(terminals, steps)
        finally:
            terminals.stop_demo()
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
