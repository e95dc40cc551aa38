"""Runs SQLAlchemy's test suite for dialects, without the extension hstore that its setup creates."""

import sys
from pathlib import Path

from common import URL, run, sql, sqlalchemy_url, unpack_source

unpack_source()
sql("CREATE SCHEMA test_schema; CREATE SCHEMA test_schema_2")
provision = Path("lib/sqlalchemy/dialects/postgresql/provision.py")
lines = provision.read_text().splitlines(keepends=True)
provision.write_text("".join(line for line in lines if '"hstore"' not in line))
# The test that is left out expects rows in the order of insertion, without an ORDER BY.
tests = ["test/dialect/test_suite.py", "-k", "not test_insertmanyvalues_returning"]
run(sys.executable, "-m", "pytest", "-q", "--tb=short", *tests, "--dburi", sqlalchemy_url(URL))
