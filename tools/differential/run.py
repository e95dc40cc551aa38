#!/usr/bin/env python3
"""Runs seeded random queries or writes on distdb and on PostgreSQL, and reports each difference with its seed.

    tools/differential/run.py 127.0.0.1:5433 127.0.0.1:5432 --queries 20000
    tools/differential/run.py 127.0.0.1:5433 127.0.0.1:5432 --writes 200
    tools/differential/run.py 127.0.0.1:5433 127.0.0.1:5432 --shortcuts 200
    tools/differential/run.py 127.0.0.1:5433 127.0.0.1:5432 --streams 200
    tools/differential/run.py 127.0.0.1:5433 127.0.0.1:5432 --text-search

Some queries are also checked by ternary logic partitioning: the rows for which a predicate is true, false and NULL must together
be all rows. A script of writes interleaves up to three connections; one that fails is shrunk, and printed as --replay reads it.
The scripts of --shortcuts mix all kinds of statements in all forms of the protocol, and also run with distdb.shortcuts = off.
Those of --streams write published tables, and both change streams are compared. They need PostgreSQL 18 with wal_level = logical.
Both servers get a database `differential`; PostgreSQL needs the C locale, or C.UTF-8 for --text-search. It needs psycopg 3.
The last line is `N passed, M failed`.
"""
import argparse
import sys
from pathlib import Path

import psycopg
from answers import QUERIES_PER_SEED, check_queries, connect
from privileges import check_privileges
from shortcuts import generator as shortcut_generator
from shortcuts import script as shortcut_script
from shortcuts.report import check_shortcuts
from shortcuts.server import OFF, POSTGRES
from streams import generator as stream_generator
from streams import report as stream_report
from text_search import check_text_search
from writes.generator import Generator
from writes.report import check_writes
from writes.script import parse
from writes.server import Server


def create_database(addresses: str, clauses: str = '') -> list[str]:
    """Returns the options that connect to it, for each address."""
    nodes = [f'host={host} port={port} user=postgres dbname=' for host, _, port in (it.rpartition(':') for it in addresses.split(','))]
    with psycopg.connect(nodes[0] + 'postgres', autocommit=True) as server:
        server.execute('DROP DATABASE IF EXISTS differential')
        server.execute(f'CREATE DATABASE differential {clauses}'.encode())
    return [options + 'differential' for options in nodes]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('distdb', metavar='DISTDB_HOST:PORT[,...]', help='the connections of a script take these nodes in turn')
    parser.add_argument('postgres', metavar='POSTGRES_HOST:PORT')
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument('--queries', type=int, default=1000, help='how many queries (default 1000)')
    mode.add_argument('--writes', type=int, metavar='SCRIPTS', help='run so many scripts of writes instead')
    mode.add_argument('--shortcuts', type=int, metavar='SCRIPTS', help='run so many scripts with and without shortcuts instead')
    mode.add_argument('--streams', type=int, metavar='SCRIPTS', help='compare the change streams of so many scripts instead')
    mode.add_argument('--privileges', action='store_true', help='run the matrix of privileges instead')
    mode.add_argument('--text-search', type=Path, nargs='*', metavar='FILE',
                      help='compare full-text search on the paragraphs of these files instead (default docs/*.md)')
    mode.add_argument('--replay', type=Path, nargs='+', metavar='FILE', help='run the scripts in these files instead')
    parser.add_argument('--against', choices=[OFF, POSTGRES], help='the only reference for --shortcuts (default both)')
    parser.add_argument('--configuration', default='english', help='the configuration for --text-search (default english)')
    parser.add_argument('--seed', type=int, default=1,
                        help=f'the first seed (default 1); each gives {QUERIES_PER_SEED} queries or one script')
    parser.add_argument('--skip', metavar='REGEX', help='generate no statements of a script that match, to look past a known fault')
    parser.add_argument('--shrink', type=float, default=60, metavar='SECONDS',
                        help='how long to shrink each script that fails (default 60)')
    parser.add_argument('--row-programs', choices=['on', 'off'], default='on', help='the value of distdb.row_programs (default on)')
    parser.add_argument('--pause', type=float, default=0, metavar='SECONDS',
                        help='for --queries: declare no partitioning, and give distdb this time to split the tables (default 0)')
    arguments = parser.parse_args()
    try:
        texts = [(str(path), path.read_text().splitlines()) for path in arguments.replay or []]
        are_shortcuts = any(shortcut_script.is_script(lines) for _, lines in texts)
        are_streams = are_shortcuts and any(stream_report.is_script(lines) for _, lines in texts)
        stream_files = [(name, shortcut_script.parse(lines)) for name, lines in texts if are_streams]
        shortcut_files = [(name, shortcut_script.parse(lines)) for name, lines in texts if are_shortcuts and not are_streams]
        files = [(name, parse(lines)) for name, lines in texts if not are_shortcuts]
    except (OSError, ValueError) as error:
        parser.error(str(error))
    if arguments.against and arguments.shortcuts is None and not shortcut_files:
        parser.error('--against applies only to the scripts of --shortcuts')
    if arguments.pause < 0:
        parser.error('--pause must not be negative')
    count = arguments.writes or arguments.shortcuts or arguments.streams or 0
    if arguments.pause and (arguments.privileges or arguments.text_search is not None or count or texts):
        parser.error('--pause applies only to --queries')
    seeds = range(arguments.seed, arguments.seed + count)
    # The node's defaults may have another locale than PostgreSQL's C.
    locale = "LOCALE 'C'" if arguments.text_search is None else ''
    distdb, postgres = create_database(arguments.distdb, locale), create_database(arguments.postgres)
    with psycopg.connect(distdb[0], autocommit=True) as server:
        server.execute(f'ALTER DATABASE differential SET distdb.row_programs = {arguments.row_programs}'.encode())
    if arguments.privileges:
        passed, failed = check_privileges(distdb[0], postgres[0])
    elif arguments.text_search is not None:
        passed, failed = check_text_search(connect(distdb[0]), connect(postgres[0]), arguments.text_search, arguments.configuration, arguments.seed)
    elif arguments.shortcuts is not None or shortcut_files:
        generated = ((f'seed {seed}', shortcut_generator.Generator(seed, arguments.skip).script()) for seed in seeds)
        against = [arguments.against] if arguments.against else [OFF, POSTGRES]
        passed, failed = check_shortcuts(distdb, postgres, against, shortcut_files or generated, arguments.shrink)
    elif arguments.streams is not None or stream_files:
        generated = ((f'seed {seed}', stream_generator.Generator(seed, arguments.skip).script()) for seed in seeds)
        passed, failed = stream_report.check_streams(distdb, postgres, stream_files or generated, arguments.shrink)
    elif arguments.writes is None and not files:
        passed, failed = check_queries(connect(distdb[0]), connect(postgres[0]), arguments.seed, arguments.queries, arguments.pause)
    else:
        scripts = files or ((f'seed {seed}', Generator(seed, arguments.skip).script()) for seed in seeds)
        passed, failed = check_writes(Server('distdb', distdb), Server('postgres', postgres), scripts, arguments.shrink)
    print(f'{passed} passed, {failed} failed')
    return 1 if failed else 0


if __name__ == '__main__':
    sys.exit(main())
