"""Migrates a new Wagtail site, publishes pages, and searches for them."""

import os
import sys

import django
from common import expect, run
from django.core.management import call_command

SETTINGS = """
INSTALLED_APPS = [*INSTALLED_APPS, *{"django.contrib.postgres"} - set(INSTALLED_APPS)]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
"""

run("wagtail", "start", "site_of_fruit", ".")
with open("site_of_fruit/settings/dev.py", "a") as settings:
    settings.write("\nimport os" + SETTINGS)
sys.path.insert(0, os.getcwd())
os.environ["DJANGO_SETTINGS_MODULE"] = "site_of_fruit.settings.dev"
django.setup()
call_command("migrate", verbosity=0)


def publish_and_search():
    from django.test import Client
    from home.models import HomePage
    from wagtail.models import Page

    home = HomePage.objects.get()
    for title, slug in [("Green apples", "apples"), ("Ripe pears", "pears")]:
        home.add_child(instance=HomePage(title=title, slug=slug, live=False)).save_revision().publish()
    call_command("update_index", verbosity=0)
    assert b"Green apples" in Client().get("/apples/").content
    expect([page.title for page in Page.objects.live().search("apple")], ["Green apples"])
    expect([page.title for page in Page.objects.live().autocomplete("pea")], ["Ripe pears"])
    found = Client().get("/search/?query=pears").content
    assert b"Ripe pears" in found and b"Green apples" not in found


publish_and_search()
