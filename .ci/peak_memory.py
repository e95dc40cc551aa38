#!/usr/bin/env python3
"""Runs a command, and fails if it does, or if one of its processes has had more than LIMIT MiB of resident memory.

    peak_memory.py LIMIT COMMAND...

The exit status is the command's, or 99 if it has succeeded with too much memory.
The kernel reports the peak of every process that has ended. Samples from /proc add the names, and the processes that
outlive the command.
"""

import ctypes
import os
import resource
import signal
import sys
import threading
import time
from collections import defaultdict
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
SAMPLE_SECONDS = 1
TOO_LARGE = 99


def descendants() -> list[dict[str, str]]:
    """The fields of /proc/PID/status for each process below this one."""
    children = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            lines = Path("/proc", pid, "status").read_text(errors="replace").splitlines()
        except OSError:
            continue
        status = {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}
        children[status.get("PPid")].append(status)
    found = children.pop(str(os.getpid()), [])
    for status in found:
        found.extend(children.pop(status["Pid"], []))
    return found


class Largest:
    """The largest process that a sample has seen."""

    def __init__(self) -> None:
        self.kib_and_name = (0, "")

    def sample(self) -> None:
        peaks = [(int(status["VmHWM"].split()[0]), status["Name"]) for status in descendants() if "VmHWM" in status]
        self.kib_and_name = max([self.kib_and_name, *peaks])

    def watch(self) -> None:
        while True:
            time.sleep(SAMPLE_SECONDS)
            self.sample()


def run(command: list[str]) -> int:
    """Gives the exit status. Orphans become children of this process, so that their peaks count too."""
    if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        sys.exit("peak_memory.py: the kernel refuses PR_SET_CHILD_SUBREAPER")
    try:
        # Python ignores SIGPIPE and SIGXFSZ, and the command would inherit that.
        child = os.posix_spawnp(command[0], command, os.environ, setsigdef=[signal.SIGPIPE, signal.SIGXFSZ])
    except OSError as error:
        sys.exit(f"peak_memory.py: cannot run {command[0]}: {error.strerror}")
    while True:
        pid, status = os.wait()
        if pid == child:
            return os.waitstatus_to_exitcode(status)


def main() -> int:
    if len(sys.argv) < 3 or not sys.argv[1].isdecimal():
        sys.exit(__doc__)
    limit_mib, largest = int(sys.argv[1]), Largest()
    threading.Thread(target=largest.watch, daemon=True).start()
    status = run(sys.argv[2:])
    largest.sample()
    sampled_kib, name = largest.kib_and_name
    peak_kib = max(sampled_kib, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
    seen = f" (samples saw {name} at {sampled_kib >> 10} MiB)" if name else ""
    print(f"largest process: {peak_kib >> 10} MiB{seen}")
    if peak_kib > limit_mib << 10:
        print(f"FAIL: a process had {peak_kib >> 10} MiB of resident memory, and may have {limit_mib}{seen}")
        status = status or TOO_LARGE
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main())
