#!/usr/bin/env python3
"""Measures distdb's queries beside PostgreSQL's and DuckDB's, and fails if an answer differs.

    benches/tpch/run.py target/dist/distdb /usr/lib/postgresql/18/bin --scale 0.1

tpch    TPC-H's 22 queries on all three in turns. The figures are not official TPC-H results
beside  the latency of point reads while another session runs those queries
short   the servers' CPU time for three short queries, at two table sizes
join    a large join on two nodes against one, with a core each

It starts the servers itself; DuckDB runs in this process, in memory. It needs cargo, psycopg 3 and the duckdb package.
"""
import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

import aims
import queries
from servers import Launcher

PARTS = ('tpch', 'beside', 'short', 'join')


def tpch(launcher: Launcher, options: argparse.Namespace) -> bool:
    with tempfile.TemporaryDirectory(dir='/var/tmp') as name, launcher.single() as distdb, distdb.connect() as session:
        folder, target = Path(name), queries.HERE.parents[1] / 'target/tpch'
        built = ['cargo', 'run', '-q', '--release', '--manifest-path', str(queries.HERE / 'Cargo.toml'), '--target-dir', str(target), '--']
        subprocess.run([*([options.generator] if options.generator else built), str(options.scale), name], check=True)
        texts = [queries.query_text(folder, number, options.scale) for number in range(1, 23)]
        print('loading…', file=sys.stderr)
        engines, are_same = {'distdb': queries.load(session, folder, options.timeout)}, True
        if 'tpch' in options.only:
            with launcher.postgresql() as postgres, postgres.connect() as other:
                engines |= {'PostgreSQL': queries.load(other, folder, options.timeout), 'DuckDB': queries.embedded(folder)}
                print(f'scale {options.scale}, PostgreSQL {other.info.parameter_status("server_version")}, DuckDB {queries.DUCKDB_VERSION}')
                are_same = queries.compare(engines, texts, options.turns)
        if 'beside' in options.only:
            aims.reads_beside(distdb, texts, options.seconds)
    return are_same


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('distdb', type=Path, help='the distdb program')
    parser.add_argument('postgres', type=Path, help="the folder of PostgreSQL's initdb and postgres")
    parser.add_argument('--only', type=lambda text: text.split(','), default=PARTS, help=f'some of {",".join(PARTS)}')
    parser.add_argument('--scale', type=float, default=0.1, help='of TPC-H; 1 is about a gigabyte (default 0.1)')
    parser.add_argument('--turns', type=int, default=3, help='runs of each long query; the median counts (default 3)')
    parser.add_argument('--timeout', type=int, default=120, help='seconds for one TPC-H query (default 120)')
    parser.add_argument('--seconds', type=float, default=15, help='of point reads beside TPC-H (default 15)')
    parser.add_argument('--short-rows', type=int, default=20_000, help='the smaller size for short queries (default 20000)')
    parser.add_argument('--short-runs', type=int, default=1000, help='runs of each short query in a turn (default 1000)')
    parser.add_argument('--join-rows', type=int, default=1_000_000, help='of each side of the large join (default 1000000)')
    parser.add_argument('--memory', type=int, default=2048, help='MiB for each server (default 2048)')
    parser.add_argument('--port', type=int, default=21000, help='the first of 300 ports for the servers (default 21000)')
    parser.add_argument('--generator', help='a built tpch-data program, in place of cargo')
    options = parser.parse_args()
    if unknown := set(options.only) - set(PARTS):
        parser.error(f'--only has no part {min(unknown)}')
    launcher = Launcher(options.distdb.resolve(), options.postgres.resolve(), options.port, options.memory)
    is_right = True
    if {'tpch', 'beside'} & set(options.only):
        is_right &= tpch(launcher, options)
    if 'short' in options.only:
        with launcher.single() as distdb, launcher.postgresql() as postgres:
            is_right &= aims.short_queries({'distdb': distdb, 'PostgreSQL': postgres}, options.short_rows, options.short_runs)
    if 'join' in options.only:
        is_right &= aims.large_join(launcher, options.join_rows, options.turns)
    return 0 if is_right else 1


if __name__ == '__main__':
    sys.exit(main())
