#!/usr/bin/env python3
"""Measures what builds cost: CPU time, elapsed time, and the memory of the largest compiler process.

    benches/build.py release tests    clean builds, with their dependencies, and what each of our crates took
    benches/build.py edits            one-line edits, each up to a finished simulator test

It works on a copy of the last commit with a target folder of its own, so the checkout stays as it is. It fails if a compiler
process exceeds 3.5 GiB, or if an edit compiles a crate that it should not.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
GIB = 1 << 30
COMPILER_BYTES_MAX = 3.5 * GIB
# Set while cargo calls this script in place of rustc.
LOG_VARIABLE = "DISTDB_BUILD_LOG"

CLEAN_BUILDS = {
    "release": ["build", "--release"],
    "tests": ["test", "--workspace", "--profile", "checked", "--no-run"],
}
SCENARIO = ["test", "-p", "distdb-sim", "--lib", "cluster::baseline_tests"]
ABOVE_SQL = {"distdb_coordinator", "distdb", "distdb_sim"}
# The file that an edit changes, and the crates that may be compiled because of it. `None` permits all.
EDITS: dict[str, tuple[str, set[str] | None]] = {
    "scenario": ("tests/sim/cluster/baseline_tests.rs", {"distdb_sim"}),
    "coordinator": ("src/coordinator/session/run.rs", ABOVE_SQL),
    "sql": ("src/sql/prepare.rs", ABOVE_SQL | {"distdb_sql"}),
    "base": ("src/base/varint.rs", None),
}


@dataclass
class Usage:
    """What a process used, with its children."""

    name: str
    cpu_seconds: float
    seconds: float
    peak_bytes: int

    def __str__(self) -> str:
        times = f"{self.cpu_seconds:6.0f} s CPU {self.seconds:6.0f} s elapsed"
        return f"{self.name:<32} {times} {self.peak_bytes / GIB:5.2f} GiB"


def measure(name: str, command: list[str], folder: Path, variables: dict[str, str]) -> tuple[int, Usage]:
    """Runs a command, and returns its exit status with its usage."""
    start = time.monotonic()
    # Cargo's job server reaches rustc through inherited descriptors.
    process = subprocess.Popen(command, cwd=folder, env=os.environ | variables, close_fds=False)
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    usage = Usage(name, used.ru_utime + used.ru_stime, time.monotonic() - start, used.ru_maxrss * 1024)
    return process.returncode, usage


def wrap_compiler(log: Path, command: list[str]) -> int:
    """Runs rustc for cargo, and appends its usage to the log."""
    name = command[command.index("--crate-name") + 1] if "--crate-name" in command else ""
    is_program = "--crate-type" in command and command[command.index("--crate-type") + 1] == "bin"
    kind = " (tests)" if "--test" in command else " (program)" if is_program else ""
    status, usage = measure(name + kind, command, Path.cwd(), {})
    # Cargo also asks the compiler for its version and its file names.
    if any(argument.startswith("--emit") for argument in command):
        with log.open("a") as file:
            print(json.dumps(asdict(usage)), file=file)
    return status


def cargo(name: str, arguments: list[str], copy: Path) -> tuple[Usage, list[Usage]]:
    """Returns the usage of a cargo command, and that of each compiler process for a crate of the workspace."""
    log = copy.parent / "compilers.jsonl"
    log.write_text("")
    variables = {
        "RUSTC_WORKSPACE_WRAPPER": str(Path(__file__).resolve()),
        "CARGO_TARGET_DIR": str(copy / "target"),
        LOG_VARIABLE: str(log),
    }
    status, usage = measure(name, ["cargo", "--locked", *arguments], copy, variables)
    if status != 0:
        sys.exit(f"`cargo {' '.join(arguments)}` failed. The last commit must build, and pass that test.")
    return usage, [Usage(**json.loads(line)) for line in log.read_text().splitlines()]


def clean_build(name: str, copy: Path) -> list[str]:
    """Prints the cost of a build from nothing, and returns the broken limits."""
    shutil.rmtree(copy / "target", ignore_errors=True)
    whole, compilers = cargo(name, CLEAN_BUILDS[name], copy)
    print(whole, *(f"  {compiler}" for compiler in compilers if compiler.cpu_seconds >= 5), sep="\n", flush=True)
    return [f"{name}: a compiler took {whole.peak_bytes / GIB:.2f} GiB"] if whole.peak_bytes > COMPILER_BYTES_MAX else []


def edit_loops(copy: Path) -> list[str]:
    """Prints the cost of each edit, and returns the broken limits."""
    print(cargo("first build of the simulator", SCENARIO, copy)[0], flush=True)
    failures = []
    for name, (file, permitted) in EDITS.items():
        # A new first line moves all code of the file, which changes the line numbers that are compiled into it.
        (copy / file).write_text("// An edit.\n" + (copy / file).read_text())
        whole, compilers = cargo(f"edit in {name}", SCENARIO, copy)
        compiled = {compiler.name.split()[0] for compiler in compilers}
        print(whole, "", " ".join(sorted(compiled)), flush=True)
        if permitted is not None and compiled != permitted:
            failures.append(f"the edit in {name} compiled {sorted(compiled)}, not {sorted(permitted)}")
    return failures


def main() -> int:
    if log := os.environ.get(LOG_VARIABLE):
        return wrap_compiler(Path(log), sys.argv[1:])
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=[*CLEAN_BUILDS, "edits"], help="what to measure")
    parts = parser.parse_args().parts
    failures = []
    # Not in /tmp by default, which may be memory.
    with tempfile.TemporaryDirectory(prefix="distdb-build.", dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        copy = Path(folder) / "distdb"
        subprocess.run(["git", "clone", "--quiet", REPOSITORY, copy], check=True)
        subprocess.run(["cargo", "fetch", "--locked"], cwd=copy, check=True)
        for part in parts:
            failures += edit_loops(copy) if part == "edits" else clean_build(part, copy)
    for failure in failures:
        print(f"FAIL: {failure}", file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
