#!/usr/bin/env python3
"""Runs a small application for each of five ORMs and drivers against a node, a cluster or PostgreSQL.

    tests/applications/run.py HOST:PORT [django sqlalchemy activerecord typeorm jdbc]

Each application gets a new database, runs its migrations, checks relations, constraints, transactions and reflection, and
migrates back. Python and npm packages are installed into the user's cache. Ruby and Java come from the system; on Debian:
apt-get install ruby-activerecord ruby-pg default-jdk-headless libpostgresql-jdbc-java. The last line is `N passed, M failed`.
"""
import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get('XDG_CACHE_HOME', Path.home() / '.cache')) / 'distdb-applications'
JDBC_JAR = os.environ.get('PGJDBC_JAR', '/usr/share/java/postgresql.jar')
TIMEOUT_SECONDS = 300


def is_installed(folder: Path, manifest: Path) -> bool:
    copy = folder / 'installed'
    return copy.exists() and copy.read_bytes() == manifest.read_bytes()


def python() -> str:
    folder, requirements = CACHE / 'venv', HERE / 'requirements.txt'
    if not is_installed(folder, requirements):
        subprocess.run([sys.executable, '-m', 'venv', str(folder)], check=True)
        subprocess.run([str(folder / 'bin/pip'), 'install', '-q', '-r', str(requirements)], check=True)
        shutil.copy(requirements, folder / 'installed')
    return str(folder / 'bin/python')


def node_modules() -> str:
    folder, lock = CACHE / 'typeorm', HERE / 'typeorm/package-lock.json'
    if not is_installed(folder, lock):
        folder.mkdir(parents=True, exist_ok=True)
        for manifest in (lock, lock.with_name('package.json')):
            shutil.copy(manifest, folder)
        subprocess.run(['npm', 'ci', '--silent', '--ignore-scripts', '--no-audit', '--no-fund'], cwd=folder, check=True)
        shutil.copy(lock, folder / 'installed')
    return str(folder / 'node_modules')


def command(name: str) -> list[str]:
    if name in ('django', 'sqlalchemy'):
        return [python(), '-B', 'app.py']
    if name == 'typeorm':
        return ['env', 'NODE_PATH=' + node_modules(), 'node', 'app.cjs']
    return ['ruby', 'app.rb'] if name == 'activerecord' else ['java', '-cp', JDBC_JAR, 'App.java']


def run(name: str, environment: dict[str, str]) -> bool:
    database = 'application_' + name
    recreate = ['-c', f'DROP DATABASE IF EXISTS {database}', '-c', f'CREATE DATABASE {database}']
    try:
        subprocess.run(['psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-d', 'postgres', *recreate],
                       env=environment, check=True, capture_output=True)
        subprocess.run(command(name), cwd=HERE / name, env=environment | {'PGDATABASE': database},
                       check=True, timeout=TIMEOUT_SECONDS)
    except (OSError, subprocess.SubprocessError) as error:
        print(f'FAIL {name}: {error}', flush=True)
        return False
    print(f'ok   {name}', flush=True)
    return True


def main() -> int:
    known = sorted(folder.name for folder in HERE.iterdir() if folder.is_dir() and folder.name[0] not in '._')
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('address', metavar='HOST:PORT')
    parser.add_argument('names', nargs='*', default=known)
    arguments = parser.parse_args()
    host, _, port = arguments.address.rpartition(':')
    if not host or not port.isdigit() or not set(arguments.names) <= set(known):
        parser.error('give HOST:PORT, and then any of ' + ', '.join(known))
    environment = {'PGUSER': 'postgres', **os.environ, 'PGHOST': host, 'PGPORT': port}
    results = [run(name, environment) for name in arguments.names]
    print(f'{results.count(True)} passed, {results.count(False)} failed')
    return 0 if all(results) else 1


if __name__ == '__main__':
    sys.exit(main())
