#!/usr/bin/env python3
"""Counts what an operation costs a single node in user space, under callgrind. It needs valgrind, psql and pgbench.

For each operation it prints instructions, allocations, calls of memcpy, and the code that at least every fourth operation runs.
On one core it fails if a count exceeds that in instructions.json by 5 %. The recorded counts are those of
`cargo build --release --workspace` on x86-64. With `--tables spread` on 16 cores it fails if a count exceeds its budget.

The counts of reads do not depend on a quiet machine; those of writes can vary by some percent.
They leave out what an idle node does in the same time, the kernel, cache misses and waiting.
The instructions of periodic work (metrics, sizes of partitions, the search for dead rows) are printed apart.
The node runs on the portable back end, since valgrind cannot follow io_uring.
"""

import argparse
import json
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import callgrind
import local_node
from callgrind import Profile
from workload import NAMES, Workload, operations_in_run, run, writes

RECORDED = Path(__file__).with_suffix(".json")
RISE_MAX = 1.05
# The most instructions when the tables are spread over this many cores.
BUDGET_CORES = 16
BUDGETS = {"read": 21_000, "literal": 35_000, "by-unique": 34_000, "by-index": 70_000, "scattered": 100_000}
BUDGETS |= {"ordered": 85_000, "tpcb": 250_000}
KINDS = ["instructions", "allocations"]
# Allocations vary with the speed of the machine, and more for an operation that waits for the log.
READ_MARGIN, WRITE_MARGIN = 0.75, 5.0
BACKGROUND = re.compile("TableBuilder::add|statistics::(sample|sketch)")
# Timers start these every 5 or 10 seconds, whatever the rate of operations. On many cores valgrind is so slow that every run
# meets some, and only a few hundred operations would share their cost.
PERIODIC = re.compile(
    r"::(Reading::sample_since|shard::monitor::metrics|(demand::measure|cleanup::deleted_in_memtable)::\{\{closure\}\})$"
)
SAMPLES = 2
ATTEMPTS_MAX = 12
SETTLE_SECONDS = 15
IDLE_SECONDS = 5
SHORT_RUNS = 5

# By operation and by what is counted.
Counts = dict[str, dict[str, float]]


def undisturbed(folder: Path, pid: int, work: Callable[[int], None], idle: Profile | None = None) -> Profile:
    """Repeats a run that a flush, a compaction or an automatic ANALYZE has disturbed. `work` gets the number of the attempt.

    Other rare work only ever adds to a count, so the cheapest of a few runs is the one without it.
    """
    samples: list[Profile] = []
    for attempt in range(ATTEMPTS_MAX):
        run("vgdb", f"--pid={pid}", "zero")
        began = time.monotonic()
        work(attempt)
        seconds = time.monotonic() - began
        run("vgdb", f"--pid={pid}", "dump")
        newest = max(folder.glob("out.*"), key=lambda path: int(path.suffix[1:]))
        profile = Profile.parse(newest.read_text(errors="replace").splitlines(), seconds)
        if idle:
            profile.subtract_idle(idle)
        if not any(map(BACKGROUND.search, profile.own)):
            samples.append(profile)
        if len(samples) == SAMPLES:
            return min(samples, key=lambda sample: sample.own.total())
    sys.exit("the node's background work does not end")


def measure(workload: Workload, pid: int, name: str, runs: int, idle: Profile) -> Profile:
    """The difference of a short and a long run, which leaves out connecting and planning."""

    def of_runs(count: int) -> Profile:
        return undisturbed(workload.folder, pid, lambda attempt: workload.run(name, count, count + attempt), idle)

    workload.prepare(name)
    workload.run(name, runs // 2, 0)
    short, long = of_runs(SHORT_RUNS), of_runs(SHORT_RUNS + runs)
    long.subtract(short)
    return long


def profiles(options: argparse.Namespace, cores: int) -> Iterator[tuple[str, Profile, int]]:
    """Gives the name, the profile and the number of its operations."""
    binary, port = options.binary, options.port
    with local_node.data_folder() as folder:
        workload = Workload(binary, folder, port)
        memory = max(512, 256 * cores)
        flags = [f"--cores={cores}", f"--memory={memory}MiB", "--io-backend=portable", *workload.make_certificates()]
        flags.append("--defaults=distdb" if options.tables == "hashed" else "--defaults=scalable")
        with local_node.running(binary, folder, port, flags) as node:
            if options.tables == "small":
                workload.set("auto-split-bytes", "1GiB")
            workload.load()
            if options.tables == "spread":
                workload.spread()
            # Compactions and the scrub would count as much as thousands of reads.
            workload.sql("VACUUM FULL", "ANALYZE")
            workload.set("scrub-rate", 0)
            time.sleep(SETTLE_SECONDS)
            node.terminate()
            node.wait()
        wrapper = [*callgrind.COMMAND, f"--callgrind-out-file={folder / 'out'}"]
        with local_node.running(binary, folder, port, flags, wrapper) as node:
            workload.fill_cache(cores > 1 and options.tables == "hashed")
            idle = undisturbed(folder, node.pid, lambda _: time.sleep(IDLE_SECONDS))
            first_write = next(filter(writes, options.only), None)
            for name in options.only:
                if name == first_write:
                    workload.fill_memtable()
                runs = max(options.operations // operations_in_run(name), 20)
                yield name, measure(workload, node.pid, name, runs, idle), runs * operations_in_run(name)
            # Valgrind removes its pipes only at an orderly exit.
            node.terminate()
            node.wait()


def report(name: str, profile: Profile, operations: int, top: int) -> dict[str, float]:
    if not any(map(callgrind.ALLOCATES.match, profile.own)):
        sys.exit("the profile does not name the allocator's functions; use a program with symbols")
    # It is negative if the idle node or the short run has met more of that work.
    periodic = profile.instructions_in(PERIODIC)
    instructions = round((profile.own.total() - periodic) / operations)
    allocations = round(profile.calls_of(callgrind.ALLOCATES) / operations, 1)
    copies, code = profile.calls_of(callgrind.COPIES) / operations, profile.hot_kib(operations)
    print(f"{name:16}{instructions:8} instructions {allocations:6} allocations {copies:4.0f} copies {code:4} KiB of code")
    layers = (f"{layer} {count / operations:.0f}" for layer, count in profile.by_layer().most_common(12))
    print(" " * 16, ", ".join(layers), flush=True)
    if periodic:
        print(" " * 16, f"periodic work {periodic / operations:.0f}, which only the total of instructions leaves out")
    for function, count in profile.own.most_common(top):
        print(f"{count / operations:24.0f} {callgrind.short(function)}")
    return {"instructions": instructions, "allocations": allocations}


def regressions(counted: Counts, recorded: Counts, kinds: list[str]) -> Iterator[str]:
    for name, counts in counted.items():
        margins = {"instructions": 0.0, "allocations": WRITE_MARGIN if writes(name) else READ_MARGIN}
        for kind in kinds:
            if name not in recorded:
                yield f"{name}: no {kind} are recorded"
            elif counts[kind] >= recorded[name][kind] * RISE_MAX + margins[kind]:
                yield f"{name}: {counts[kind]} {kind}, but {recorded[name][kind]} are recorded"


def over_budget(counted: Counts) -> Iterator[str]:
    for name, budget in BUDGETS.items():
        if name in counted and counted[name]["instructions"] > budget:
            yield f"{name}: {counted[name]['instructions']} instructions, but the budget is {budget}"


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("binary", help="the program distdb; the driver's operations need loadtest beside it")
    add("--only", nargs="+", choices=NAMES, default=NAMES, metavar="NAME", help=", ".join(NAMES))
    add("--cores", type=int, nargs="+", default=[1], help="such as 1 2 16")
    placed = "with --defaults distdb: hashed over all cores; with scalable: small on one core, or spread by ranges"
    add("--tables", choices=["hashed", "small", "spread"], default="hashed", help=placed)
    add("--port", type=int, default=18900, help="the first of 100 ports")
    add("--operations", type=int, default=400, help="fewer find the cache colder than the recorded ones did")
    add("--top", type=int, default=0, help="list this many functions")
    add("--call-graphs", type=Path, metavar="FOLDER", help="write each operation's callers and callees there")
    add("--json", type=Path, metavar="FILE", help="add the instructions to this file, for plot_costs.py")
    add("--compare", nargs="*", choices=KINDS, default=KINDS, help="other profiles match only in allocations")
    add("--record", action="store_true", help=f"write the counts to {RECORDED.name} instead of comparing them")
    options = parser.parse_args()
    if options.record and (1 not in options.cores or options.tables != "hashed"):
        parser.error("only counts of hashed tables on one core are recorded")
    if min(options.cores) < 1:
        parser.error("a node needs at least one core")
    if missing := [it for it in (options.binary, "valgrind", "psql", "pgbench") if not shutil.which(it)]:
        parser.error(f"not found: {', '.join(missing)}")
    return options


def count_on(cores: int, options: argparse.Namespace) -> Counts:
    counted: Counts = {}
    suffix = ""
    if len(options.cores) > 1:
        print(f"Cores: {cores}")
        suffix = f".{cores}"
    for name, profile, operations in profiles(options, cores):
        counted[name] = report(name, profile, operations, options.top)
        if options.call_graphs:
            options.call_graphs.mkdir(parents=True, exist_ok=True)
            (options.call_graphs / f"{name}{suffix}.txt").write_text("\n".join(profile.call_graph(operations)) + "\n")
    return counted


def save(file: Path, tables: str, by_cores: dict[int, Counts]) -> None:
    """The file has the instructions by operation, kind of tables and number of cores. Those of other runs stay in it."""
    saved = json.loads(file.read_text()) if file.exists() else {}
    for cores, counted in by_cores.items():
        for name, counts in counted.items():
            saved.setdefault(name, {}).setdefault(tables, {})[str(cores)] = counts["instructions"]
    file.write_text(json.dumps(saved, indent=1) + "\n")


def main() -> None:
    options = parse()
    recorded: Counts = json.loads(RECORDED.read_text())
    by_cores = {cores: count_on(cores, options) for cores in options.cores}
    if options.json:
        save(options.json, options.tables, by_cores)
    has_budgets = options.tables == "spread" and "instructions" in options.compare
    if has_budgets and (exceeded := list(over_budget(by_cores.get(BUDGET_CORES, {})))):
        sys.exit("\n".join([*exceeded, "Find the cause with --call-graphs."]))
    counted = by_cores.get(1, {}) if options.tables == "hashed" else {}
    if options.record:
        lines = (f'  "{name}": {json.dumps(counts)}' for name, counts in (recorded | counted).items())
        RECORDED.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    elif risen := list(regressions(counted, recorded, options.compare)):
        sys.exit("\n".join([*risen, "Find the cause with --call-graphs, or accept the counts with --record."]))


if __name__ == "__main__":
    main()
