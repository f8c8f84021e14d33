from contextlib import contextmanager

from django.db import connection
from django.test import TransactionTestCase

from outbox_relay.django.testing import captured_events


def execute(sql, params=None):
    with connection.cursor() as cursor:
        cursor.execute(sql, params)
        return cursor.fetchall() if cursor.description else None


class CommittingTestCase(TransactionTestCase):
    available_apps = ["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "rest_framework.authtoken",
                      "outbox_relay.django", "shop"]

    @contextmanager
    def assertInitiators(self, expected, using="default"):
        with captured_events(using) as events:
            yield
        self.assertEqual([event.initiator_id for event in events], expected)
