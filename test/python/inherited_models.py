"""The system check for multi-table inheritance, through manage.py."""

import re

from harness import processes

MODELS = """

class Place(models.Model):
    address = models.TextField()


class Restaurant(Place):
    cuisine = models.TextField()


class Landmark(Place):
    pass


class NearbyPlace(Place):
    class Meta:
        proxy = True
"""
MIGRATION = """
from django.db import migrations
from outbox_relay.django.operations import Track, Untrack


class Migration(migrations.Migration):
    dependencies = [("shop", "0002_places")]
    operations = [{}]
"""


def test_a_tracked_model_with_an_untracked_parent_or_child_gets_a_warning(make_server, make_project):
    def warnings(operations, command="check"):
        (shop / "migrations/0003_track.py").write_text(MIGRATION.format(operations), encoding="utf-8")
        output = project.manage(command)
        return re.findall(r"shop\.(\w+): \(outbox_relay.W001\).* field of shop\.(\w+ \(.*\))", output)

    project = make_project(make_server(outbox_relay__databases="none").start())
    shop = project.directory / "shop"
    with open(shop / "models.py", "a", encoding="utf-8") as models:
        models.write(MODELS)
    processes.own(shop / "migrations")
    project.manage("makemigrations", "shop", "--name=places")

    assert warnings('Track("Place")') == [("Place", "Restaurant (cuisine)")]
    assert warnings('Track("Place"), Track("shop.Restaurant")') == []
    assert warnings('Track("Place"), Untrack("Place")') == []
    assert warnings('Track("Old"), migrations.RenameModel("Old", "Place")') == [("Place", "Restaurant (cuisine)")]
    assert warnings('Track("Restaurant")', "migrate") == [("Restaurant", "Place (address)")]
