"""Runs the tests in project/shop/tests with Django's own test runner."""

import json
import re

import pytest


@pytest.mark.parametrize(("driver", "options"), [
    ("psycopg3", {}), pytest.param("psycopg2", {}, marks=pytest.mark.long),     # django_example.py also uses psycopg2
    pytest.param("psycopg3", {"server_side_binding": True, "prepare_threshold": 1}, marks=pytest.mark.long),
], ids=["psycopg3", "psycopg2", "server_side_binding"])
@pytest.mark.core("4.2-psycopg3")
def test_the_django_tests_pass(make_server, make_project, release, options, note):
    if options and release != "4.2":
        options = {**options, "pool": {"min_size": 1, "max_size": 4}}      # new in Django 5.1
    project = make_project(make_server(outbox_relay__databases="none").start(), DATABASE_OPTIONS=json.dumps(options))
    (count,) = re.findall(r"^Ran (\d+) tests .*\n\nOK$", project.manage("test", "--keepdb"), re.MULTILINE)
    assert int(count) == sum(path.read_text(encoding="utf-8").count("def test_") for path in project.directory.rglob("test_*.py"))
    note(f"{count} tests")
