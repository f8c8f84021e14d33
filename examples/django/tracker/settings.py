import os

SECRET_KEY = "only for this example"
ALLOWED_HOSTS = ["localhost"]
USE_TZ = True
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ROOT_URLCONF = "tracker.urls"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "outbox_relay.django", "tracker"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "outbox_relay.django.InitiatorMiddleware",
]
DATABASES = {
    "default": {    # the server is in PGHOST and PGPORT
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "tracker",
        "USER": "tracker",
        # Tests use the SQL edition. To test with the extension, set TEST_TEMPLATE=tracker_template.
        "TEST": {"TEMPLATE": os.environ.get("TEST_TEMPLATE")},
    },
}
