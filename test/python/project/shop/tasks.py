import os
from pathlib import Path

from celery import Celery
from django.apps import apps
from django.db import connection, transaction

from outbox_relay.django import initiator

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
app = Celery()
app.conf.task_protocol = int(os.environ.get("TASK_PROTOCOL", "2"))


def result_file(item_id):
    return Path(os.environ["TASK_RESULTS"], str(item_id))


@app.task
def check(item_id):
    found = apps.get_model("shop.Item").objects.filter(pk=item_id).update(checked=True)
    result_file(item_id).write_text("found" if found else "missed", encoding="utf-8")


@app.task(bind=True)
def create(task, name, retry=False, then=None):
    if retry and not task.request.retries:
        with initiator("not the first attempt's"):
            raise task.retry(countdown=0)
    apps.get_model("shop.Item").objects.create(name=name)
    if then:
        create.delay(then)
    if name == "failing":
        raise ValueError(name)


@app.task
def mix_initiators():
    items = apps.get_model("shop.Item").objects
    with transaction.atomic(), connection.cursor() as cursor:
        items.create(name="before its setting")
        cursor.execute("SET LOCAL outbox.initiator_type = 'SYSTEM.OWN'")
        items.create(name="with its setting")
        with initiator(8):
            items.create(name="in its block")
        items.create(name="after its block")
