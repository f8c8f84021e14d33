import json
import os

SECRET_KEY = "only for tests"
ALLOWED_HOSTS = ["127.0.0.1"]
USE_TZ = True
TIME_ZONE = "UTC"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "rest_framework.authtoken",
                  "outbox_relay.django", "shop"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "outbox_relay.django.InitiatorMiddleware",
]
REST_FRAMEWORK = {"DEFAULT_AUTHENTICATION_CLASSES": ["rest_framework.authentication.TokenAuthentication"]}


def database(name):
    """The role and the template are those of examples/django/setup.sql, so the tests have only the documented grants."""
    return {"ENGINE": "django.db.backends.postgresql", "NAME": name, "USER": "tracker", "TEST": {"TEMPLATE": "tracker_template"},
            "CONN_MAX_AGE": int(os.environ.get("CONN_MAX_AGE", "0")),
            "OPTIONS": json.loads(os.environ.get("DATABASE_OPTIONS", "{}"))}


DATABASES = {"default": database("tracker"), "other": database("other"),
             "sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
