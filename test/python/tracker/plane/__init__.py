"""An application that writes to the tables of demo/tables.sql in the ways that Plane does. It has none of Plane's code.

Its classes and tasks have the names that examples/plane/outbox_app.py refers to.
"""

import os

from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "plane.settings.production")
app = Celery()
app.config_from_object("django.conf:settings", namespace="CELERY")
