"""Runs a single node on loopback for a benchmark, and reads what its process has used."""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

START_SECONDS_MAX = 120


@contextlib.contextmanager
def data_folder() -> Iterator[Path]:
    """Not in /tmp by default, which may be memory."""
    with tempfile.TemporaryDirectory(prefix="distdb-bench.", dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        yield Path(folder)


def conninfo(port: int) -> str:
    return f"host=127.0.0.1 port={port} user=distdb dbname=distdb sslmode=disable"


@contextlib.contextmanager
def running(
    binary: str, folder: Path, port: int, flags: Sequence[str], wrapper: Sequence[str] = ()
) -> Iterator["subprocess.Popen[bytes]"]:
    """Gives a node that accepts connections, and kills it afterwards. Its ports are those of SQL, of HTTP and of its cores."""
    http = f"--http-port={port + 1}"
    place = [f"--data-dir={folder / 'data'}", f"--pg-port={port}", http, f"--port={port + 2}"]
    command = [*wrapper, binary, "start", *place, *flags, "--log=error"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            deadline = time.monotonic() + START_SECONDS_MAX
            while subprocess.run([binary, "status", http], capture_output=True, check=False).returncode != 0:
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit("the node has not started")
                time.sleep(0.1)
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def new_node(binary: str, port: int, memory_mib: int) -> Iterator[int]:
    """Gives the process id of an empty node with two cores."""
    with data_folder() as folder, running(binary, folder, port, ["--cores=2", f"--memory={memory_mib}MiB"]) as process:
        yield process.pid


def cpu_seconds(*pids: int) -> float:
    """User and system time of all threads."""
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def peak_mib(pid: int) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) >> 10
