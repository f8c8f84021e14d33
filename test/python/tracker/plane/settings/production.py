"""The settings before the switch."""

SECRET_KEY = "only for tests"
ALLOWED_HOSTS = ["127.0.0.1"]
USE_TZ = True
ROOT_URLCONF = "plane.urls"
INSTALLED_APPS = ["plane.db"]
MIDDLEWARE = []
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "plane"}}
REST_FRAMEWORK = {"DEFAULT_AUTHENTICATION_CLASSES": ["plane.users.HeaderAuthentication"], "UNAUTHENTICATED_USER": None}
CELERY_IMPORTS = ("plane.tasks",)
APP_BASE_URL = None
WEB_URL = "https://plane.example"
