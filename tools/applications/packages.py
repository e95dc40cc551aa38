"""The applications with their versions, and how they are installed."""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "distdb-applications" / "unmodified"
PSYCOPG = "psycopg[binary,pool]==3.3.11"
PSYCOPG2 = "psycopg2-binary==2.9.13"
SQLALCHEMY = "SQLAlchemy==2.1.10"
DJANGO = "Django==5.2.20"


class NotInstalled(Exception):
    """A system package is missing, or has another version."""


@dataclass(frozen=True)
class Application:
    pypi: tuple[str, ...] = ()
    # A package of PyPI whose source archive has the tests to run.
    source: str = ""
    npm: tuple[str, ...] = ()
    # NAME=VERSION of Debian 12, without Debian's revision. The user installs these.
    debian: tuple[str, ...] = ()
    # The feature for which distdb refuses it.
    lacks: str = ""


APPLICATIONS = {
    "wagtail": Application(pypi=("wagtail==8.1.1", DJANGO, PSYCOPG)),
    "pg-boss": Application(npm=("pg-boss@12.40.0",), lacks="PARTITION OF"),
    "redmine": Application(debian=("redmine=5.0.4", "redmine-pgsql=5.0.4")),
    "postgraphile": Application(npm=("postgraphile@4.14.1",)),
    "optuna": Application(pypi=("optuna==5.1.0", SQLALCHEMY, PSYCOPG)),
    "pgvector": Application(pypi=("pgvector==0.5.1", PSYCOPG), lacks="pgvector"),
    "postgres-exporter": Application(debian=("prometheus-postgres-exporter=0.11.1",)),
    "dagster": Application(pypi=("dagster==1.13.27", "dagster-postgres==0.29.27", SQLALCHEMY, PSYCOPG2)),
    "airflow": Application(pypi=("apache-airflow-core==3.3.2", "asyncpg==0.32.0", SQLALCHEMY, PSYCOPG, PSYCOPG2)),
    "procrastinate": Application(pypi=("procrastinate==3.10.0", PSYCOPG)),
    "dbt": Application(pypi=("dbt-core==1.10.23", "dbt-postgres==1.11.0")),
    "langgraph": Application(pypi=("langgraph==1.3.6", "langgraph-checkpoint-postgres==3.3.0", PSYCOPG)),
    "adbc": Application(pypi=("adbc-driver-postgresql==1.13.0", "pandas==3.1.2", "pyarrow==27.0.0")),
    "pgbouncer": Application(debian=("pgbouncer=1.18.0",)),
    "roundcube": Application(debian=("roundcube-core=1.6.5", "roundcube-pgsql=1.6.5", "php-cli=2:8.2")),
    "django-suite": Application(pypi=(DJANGO, PSYCOPG), source=DJANGO),
    "sqlalchemy-suite": Application(pypi=(SQLALCHEMY, PSYCOPG, "greenlet", "pytest==9.2.0"), source=SQLALCHEMY),
}


def require_debian(package: str) -> None:
    name, _, wanted = package.partition("=")
    query = ["dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", name]
    status, _, version = subprocess.run(query, capture_output=True, text=True, check=False).stdout.partition(" ")
    if status != "installed" or not version.startswith(wanted):
        raise NotInstalled(f"it needs {name} {wanted}: apt-get install --no-install-recommends {name}")


def install_packages(folder: Path, application: Application) -> None:
    if application.npm:
        quiet = ["--silent", "--ignore-scripts", "--no-audit", "--no-fund"]
        subprocess.run(["npm", "install", "--prefix", str(folder), *quiet, *application.npm], check=True)
    elif shutil.which("uv"):
        subprocess.run(["uv", "venv", "-q", "--python", sys.executable, str(folder)], check=True)
        subprocess.run(["uv", "pip", "install", "-q", "--python", str(folder), *application.pypi], check=True)
    else:
        subprocess.run([sys.executable, "-m", "venv", str(folder)], check=True)
        subprocess.run([str(folder / "bin/pip"), "install", "-q", *application.pypi], check=True)
    if application.source:
        name = application.source.partition("=")[0]
        download = ["download", "-q", "--no-deps", "--no-binary", name, "--dest", str(folder / "source")]
        subprocess.run([sys.executable, "-m", "pip", *download, application.source], check=True)


def install(name: str, application: Application) -> dict[str, str]:
    """Installs what is missing, and returns the environment of the application's test. `PYTHON` is its interpreter."""
    for package in application.debian:
        require_debian(package)
    folder, wanted = CACHE / name, " ".join(application.pypi + application.npm)
    record = folder / "installed"
    if wanted and not (record.exists() and record.read_text() == wanted):
        print(f"{name:20}installing {wanted}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        install_packages(folder, application)
        record.write_text(wanted)
    programs = folder / ("node_modules/.bin" if application.npm else "bin")
    return {key: value for key, value in os.environ.items() if not key.startswith("PG")} | {
        "PATH": os.pathsep.join([str(programs), os.environ["PATH"], "/usr/sbin"]),
        "PYTHON": str(programs / "python") if application.pypi else sys.executable,
        "PYTHONPYCACHEPREFIX": str(CACHE / "bytecode"),
        "NODE_PATH": str(folder / "node_modules"),
        "DO_NOT_TRACK": "1",
    }
