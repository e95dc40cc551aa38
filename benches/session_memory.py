#!/usr/bin/env python3
"""Measures the peak resident memory of a 512 MiB node whose sessions keep many plans, cursors, notifications or notices.

Each case gets a new node. The node may refuse work for lack of memory. The script fails if the node exceeds its limit by more
than 64 MiB, gives any other error, or stops answering. It needs psycopg.
"""

import argparse
import contextlib
import resource
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
from local_node import conninfo, new_node, peak_mib
from psycopg.rows import TupleRow

ROOT = Path(__file__).resolve().parent.parent
MEMORY_MIB = 512
MARGIN_MIB = 64
REFUSALS = {"53200", "54000"}

Session = psycopg.Connection[TupleRow]


class Load:
    """The sessions of one case, which stay open until its memory is measured."""

    def __init__(self, port: int, scale: float, stack: contextlib.ExitStack) -> None:
        self.port, self.scale, self.stack = port, scale, stack

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def connect(self) -> Session:
        session = psycopg.connect(conninfo(self.port), autocommit=True, prepare_threshold=None)
        self.stack.callback(session.close)
        return session


def attempt(session: Session, statement: str) -> str:
    """Returns "ok", or the SQLSTATE of a refusal."""
    try:
        session.execute(statement)
    except psycopg.Error as error:
        if error.sqlstate not in REFUSALS:
            raise
        return str(error.sqlstate)
    return "ok"


def plans(load: Load) -> Counter[str]:
    """1,000 sessions each prepare and run 50 joins."""
    load.connect().execute("CREATE TABLE a (id int PRIMARY KEY, b int, v text); CREATE TABLE b (LIKE a INCLUDING ALL)")
    outcomes: Counter[str] = Counter()
    for _ in range(load.scaled(1000)):
        session = load.connect()
        for number in range(50):
            join = f"SELECT a.v, b.v FROM a JOIN b ON b.id = a.b WHERE a.id = $1 AND b.b > {number}"
            outcomes[attempt(session, f"PREPARE p{number} (int) AS {join}; EXECUTE p{number} (1)")] += 1
    return outcomes


def cursors(load: Load) -> Counter[str]:
    """One block opens 9,000 cursors on rows of 1 KB, and fetches one row of each."""
    session = load.connect()
    session.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
    session.execute("INSERT INTO t SELECT n, repeat(md5(n::text), 32) FROM generate_series(1, 5000) n")
    loop = f"FOR i IN 1..{load.scaled(9000)} LOOP c := NULL; OPEN c FOR SELECT * FROM t; FETCH c INTO r; END LOOP"
    return Counter([attempt(session, f"DO 'DECLARE c refcursor; r record; BEGIN {loop}; END'")])


def notifications(load: Load) -> Counter[str]:
    """100 sessions listen on their own channels and begin a transaction. Each is sent 14 MB."""
    sender, listeners = load.connect(), [load.connect() for _ in range(load.scaled(100))]
    for number, listener in enumerate(listeners):
        listener.execute(f"LISTEN c{number}")
        listener.execute("BEGIN")
    outcomes: Counter[str] = Counter()
    for _ in range(10):
        for number in range(len(listeners)):
            send = f"SELECT pg_notify('c{number}', repeat('x', 7000) || n) FROM generate_series(1, 200) n"
            outcomes[attempt(sender, send)] += 1
    for listener in listeners:
        try:
            listener.execute("SELECT 1")
        except psycopg.OperationalError:
            outcomes["listeners disconnected"] += 1
    return outcomes


def notices(load: Load) -> Counter[str]:
    """20 sessions each raise 10,000 notices of 8 KB, and then sleep."""
    sessions = [load.connect() for _ in range(20)]
    loop = f"FOR i IN 1..{load.scaled(10_000)} LOOP RAISE NOTICE '%', repeat('x', 8000); END LOOP"
    block = f"DO $$BEGIN {loop}; PERFORM pg_sleep({load.scaled(5)}); END$$"
    with ThreadPoolExecutor(len(sessions)) as pool:
        return Counter(pool.map(lambda session: attempt(session, block), sessions))


CASES: dict[str, Callable[[Load], Counter[str]]] = {it.__name__: it for it in (plans, cursors, notifications, notices)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--scale", type=float, default=1.0, help="the fraction of the full size")
    parser.add_argument("--peak-mib", type=int, default=MEMORY_MIB + MARGIN_MIB, help="the most that passes")
    parser.add_argument("--port", type=int, default=15800, help="the first of 100 ports")
    parser.add_argument("--bin", default=str(ROOT / "target" / "release"), help="where distdb is")
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    exceeded = []
    for number, name in enumerate(options.only):
        # The kernel may free the ports of a killed node a moment after its exit.
        port = options.port + 10 * number
        with new_node(str(Path(options.bin) / "distdb"), port, MEMORY_MIB) as pid, contextlib.ExitStack() as stack:
            load, start = Load(port, options.scale, stack), time.monotonic()
            outcomes = CASES[name](load)
            peak = peak_mib(pid)
            print(f"{name}: VmHWM {peak:.0f} MiB, {time.monotonic() - start:.0f} s, {dict(outcomes)}", flush=True)
            load.connect().execute("SELECT 1")
        if peak > options.peak_mib:
            exceeded.append(name)
    if exceeded:
        sys.exit(f"more than {options.peak_mib} MiB: {', '.join(exceeded)}")


if __name__ == "__main__":
    main()
