"""The tests in migration_orders.py write the apps. With the extension, the template is that of examples/django/setup.sql."""

import os

SECRET_KEY = "only for tests"
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
INSTALLED_APPS = ["outbox_relay.django", "billing", "events"]


def database(name, **test):
    return {"ENGINE": "django.db.backends.postgresql", "NAME": name, "USER": "tracker",
            "TEST": {"TEMPLATE": os.environ.get("TEST_TEMPLATE"), **test}}


DATABASES = {"default": database("tracker"), "stepwise": database("stepwise"), "unmigrated": database("unmigrated", MIGRATE=False)}
