import os
from pathlib import Path

from celery import Celery
from django.apps import apps

from outbox_relay.django import initiator

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = Celery()


def result_file(item_id):
    return Path(os.environ["TASK_RESULTS"], str(item_id))


@app.task
def check(item_id, user_id):
    with initiator(user_id, "SYSTEM.TASK"):
        found = apps.get_model("shop.Item").objects.filter(pk=item_id).update(checked=True)
    result_file(item_id).write_text("found" if found else "missed", encoding="utf-8")
