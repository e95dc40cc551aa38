"""Runs an exact number of statements or driver operations on a local node."""

import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from local_node import conninfo
from statements import SCHEMA, SCRIPTS, WARM_UP

# The load tester's workloads, with values of 100 bytes.
DRIVER = {"driver-get": "kv-get", "driver-put": "kv-put"}
IN_FLIGHT = 128
NAMES = [*SCRIPTS, *DRIVER]
# Placement has settled after this many seconds without a job.
QUIET_SECONDS = 5
SETTLE_SECONDS_MAX = 600


def run(*command: object, text: str = "") -> str:
    try:
        done = subprocess.run(list(map(str, command)), input=text, text=True, capture_output=True, check=False)
    except FileNotFoundError:
        sys.exit(f"{command[0]} is needed, but was not found")
    if done.returncode:
        sys.exit(f"{command[0]}: {done.stderr}")
    return done.stdout


def writes(name: str) -> bool:
    return name == "driver-put" or name in SCRIPTS and any(it in SCRIPTS[name].text for it in ("INSERT", "UPDATE"))


def operations_in_run(name: str) -> int:
    return IN_FLIGHT if name in DRIVER else SCRIPTS[name].operations


@dataclass
class Workload:
    """The load tester lies beside the program."""

    binary: str
    folder: Path
    port: int

    def make_certificates(self) -> list[str]:
        """Returns the flags with which a node serves the driver."""
        place, node = f"--certs-dir={self.folder / 'certs'}", "--node-id=bench"
        for request in (["init"], ["node", node, "--host=127.0.0.1"], ["client", "--name=bench"]):
            run(self.binary, "cert", *request, place)
        return [place, node]

    def sql(self, *statements: str) -> str:
        commands = (f"--command={it}" for it in statements)
        return run("psql", "-XAt", "-v", "ON_ERROR_STOP=1", conninfo(self.port), *commands)

    def set(self, setting: str, value: object) -> None:
        run(self.binary, "setting", "set", setting, value, f"--http-port={self.port + 1}")

    def wait_for_jobs(self) -> None:
        quiet = 0
        for _ in range(SETTLE_SECONDS_MAX):
            time.sleep(1)
            quiet = 0 if int(self.sql("SELECT count(*) FROM system.jobs")) else quiet + 1
            if quiet == QUIET_SECONDS:
                return
        sys.exit("the placement does not settle; see system.jobs")

    def spread(self) -> None:
        """Has the node cut its `auto` tables as if they were large, and place their indexes for the reads."""
        self.set("auto-split-bytes", "1KiB")
        self.set("hot-spot-interval", 1)
        self.wait_for_jobs()
        reads = SCRIPTS["by-index"].text + SCRIPTS["scattered"].text
        run("pgbench", "-n", "-M", "prepared", "-T", 15, "-f-", conninfo(self.port), text=reads)
        self.wait_for_jobs()
        self.set("hot-spot-interval", 10)
        tablets = "SELECT table_name, count(DISTINCT tablet) FROM system.partitions GROUP BY 1 ORDER BY 1"
        print("Tablets:", ", ".join(self.sql(tablets).replace("|", " ").splitlines()), flush=True)

    def load(self) -> None:
        run("pgbench", "-i", "-q", conninfo(self.port))
        self.sql(*SCHEMA)

    def fill_cache(self, is_hashed_over_cores: bool) -> None:
        """Hashing leaves gaps between the keys of a block, so one pass would miss a third of the blocks."""
        for first in range(0, 40, 8 if is_hashed_over_cores else 40):
            flags = ["-M", "prepared", "-c", 8, "-t", 10, f"-Dn={first}"]
            run("pgbench", "-n", *flags, "-f-", conninfo(self.port), text=WARM_UP)

    def fill_memtable(self) -> None:
        """A memtable zeroes its lookup tables once, after its first few hundred rows. A short run must not pay for that."""
        self.sql("INSERT INTO ins SELECT -n, '' FROM generate_series(1, 1000) n")

    def loadtest(self, command: str, name: str, *flags: str) -> None:
        url = f"distdb://127.0.0.1:{self.port + 2}?certs={self.folder / 'certs'}&name=bench"
        run(Path(self.binary).with_name("loadtest"), command, DRIVER[name], url, *flags)

    def prepare(self, name: str) -> None:
        """Loading the records in every run would cost more each time, and the short run would not cancel that."""
        if name in DRIVER:
            self.loadtest("load", name, "--rows=1000")

    def run(self, name: str, runs: int, seed: int) -> None:
        if name in DRIVER:
            flags = [f"--clients={IN_FLIGHT}", f"--operations={runs * IN_FLIGHT}", f"--seed={seed}"]
            self.loadtest("run", name, *flags, "--no-verify", "--no-cpu-time")
        else:
            script = SCRIPTS[name]
            flags = [f"--protocol={script.protocol}", f"--random-seed={seed}"]
            run("pgbench", "-n", "-s", 1, "-t", runs, *flags, "-f-", conninfo(self.port), text=script.text)
