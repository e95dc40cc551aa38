#!/usr/bin/env python3
"""Builds target/dist/distdb and target/dist/loadtest with profile-guided optimisation.

It compiles them with counters, runs the throughput benchmark, unprepared statements and TPC-H on them, and compiles them
again with the counts. So it takes twice as long as `cargo build --profile dist --workspace`, and a few minutes more.

It needs a C compiler, Python's venv module, and micromamba or conda. It installs its other tools under target/.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import local_node
from statements import SCHEMA, SCRIPTS
from throughput import peers

BENCHES = Path(__file__).resolve().parent
TARGET = BENCHES.parent / "target"
WORK, PEERS = TARGET / "pgo", TARGET / "peers"
INSTRUMENTED, PROFILE = WORK / "instrumented", WORK / "distdb.profdata"
PROGRAMS = ["distdb", "loadtest"]
STEPS = ["instrument", "train", "optimise"]
ROWS = ["load", "read", "pipeline", "ordered", "join", "index", "insert", "tpcb", "tpcc", "sustained", "etcd", "valkey"]
PYTHON_PACKAGES = ["psycopg[binary]==3.3.11", "duckdb==2.0.1"]
PORT = 15690


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def compiler(field: str) -> str:
    """A line of `rustc -vV`."""
    described = subprocess.check_output(["rustc", "-vV"], text=True, cwd=BENCHES)
    return str(re.findall(rf"^{field}: (.+)", described, re.MULTILINE)[0])


def install_tools() -> None:
    """The format of the counts changes with LLVM, so llvm-profdata must have the compiler's version."""
    peers.install(WORK / "llvm", {"llvm-tools": compiler("LLVM version")})
    peers.install(PEERS, peers.VERSIONS)
    run(sys.executable, "-m", "venv", WORK / "python")
    run(WORK / "python" / "bin" / "pip", "install", "--quiet", *PYTHON_PACKAGES)


def build(flag: str, destination: Path) -> None:
    """With --target, the flags do not apply to build scripts and macros."""
    host, flags = compiler("host"), [*os.environ.get("RUSTFLAGS", "").split(), flag]
    command = [
        "cargo",
        "build",
        "--locked",
        "--workspace",
        "--profile=dist",
        f"--target={host}",
        f"--target-dir={WORK}",
    ]
    subprocess.run(command, check=True, cwd=BENCHES, env={**os.environ, "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags)})
    destination.mkdir(parents=True, exist_ok=True)
    for name in PROGRAMS:
        # It may be a hard link to a file that cargo still counts on.
        (destination / name).unlink(missing_ok=True)
        shutil.copy(WORK / host / "dist" / name, destination)


def run_unprepared_statements() -> None:
    """Without these, the compiler would take the parser and the planner for cold code."""
    pgbench, server = PEERS / "bin" / "pgbench", local_node.conninfo(PORT)
    with (
        local_node.data_folder() as folder,
        local_node.running(str(INSTRUMENTED / "distdb"), folder, PORT, ["--memory=1GiB", "--cores=2"]) as node,
    ):
        run(pgbench, "-i", "-q", server)
        run(PEERS / "bin" / "psql", "-Xq", "-v", "ON_ERROR_STOP=1", *(f"--command={it}" for it in SCHEMA), server)
        scripts = {folder / name: script for name, script in SCRIPTS.items() if script.operations == 1}
        for path, script in scripts.items():
            path.write_text(script.text)
        for protocol in ("simple", "extended"):
            flags = ["-n", "-c4", "-T8", "--max-tries=1000", f"-M{protocol}", *(f"-f{path}" for path in scripts)]
            subprocess.run([pgbench, *flags, server], check=True, stdout=subprocess.DEVNULL)
        node.terminate()
        node.wait()


def train() -> None:
    """A program adds its counts to a file when it exits; one that is killed adds nothing."""
    counts, distdb = WORK / "counts", INSTRUMENTED / "distdb"
    shutil.rmtree(counts, ignore_errors=True)
    os.environ["LLVM_PROFILE_FILE"] = str(counts / "%m.profraw")
    programs = [f"--{name}={INSTRUMENTED / name}" for name in PROGRAMS]
    lengths = ["--turns=1", "--seconds=3", "--sustained-seconds=15", "--settle=0", "--shrink=10"]
    run(
        sys.executable,
        BENCHES / "throughput" / "run.py",
        *programs,
        *lengths,
        "--shapes",
        "single",
        "three",
        "--only",
        *ROWS,
    )
    run_unprepared_statements()
    run(WORK / "python" / "bin" / "python", BENCHES / "tpch" / "run.py", distdb, PEERS / "bin", "--only=beside,join")
    files = sorted(counts.glob("*.profraw"))
    if not files:
        sys.exit(f"{distdb} has written no counts; run the step instrument again")
    run(WORK / "llvm" / "bin" / "llvm-profdata", "merge", "--output", PROFILE, *files)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--only",
        nargs="+",
        choices=STEPS,
        default=STEPS,
        help="the steps to run; each uses the last result of the one before",
    )
    steps = parser.parse_args().only
    for step, earlier, result in (("train", "instrument", INSTRUMENTED / "distdb"), ("optimise", "train", PROFILE)):
        if step in steps and earlier not in steps and not result.exists():
            parser.error(f"the step {step} needs {result}; run the step {earlier} first")
    try:
        if "train" in steps:
            install_tools()
        if "instrument" in steps:
            build("-Cprofile-generate", INSTRUMENTED)
        if "train" in steps:
            train()
        if "optimise" in steps:
            build(f"-Cprofile-use={PROFILE}", TARGET / "dist")
            print(f"built {' and '.join(PROGRAMS)} in {TARGET / 'dist'}")
    except subprocess.CalledProcessError as failure:
        sys.exit(f"{failure}\nAfter mending that, --only skips the steps that have succeeded.")


if __name__ == "__main__":
    main()
