"""Runs the parts of Django's own test suite that depend most on the database."""

import os
import sys

from common import run, unpack_source, write

# Ten tests of `schema` fail on PostgreSQL 18, which lists NOT NULL constraints.
PARTS = os.environ.get("DJANGO_TESTS", "get_or_create select_for_update constraints indexes").split()

unpack_source()
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
databases = {"default": database, "other": database | {"NAME": database["NAME"] + "_other"}}
write("tests/settings.py", f"DATABASES = {databases}\nSECRET_KEY = 'for tests'\nUSE_TZ = False\n")
run(sys.executable, "tests/runtests.py", "--settings", "settings", "--parallel", "1", "--noinput", *PARTS)
