"""An application that writes to the tables of demo/tables.sql in the ways that Plane does. It has none of Plane's code."""

import os

from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "plane.settings")
app = Celery()
app.config_from_object("django.conf:settings", namespace="CELERY")
