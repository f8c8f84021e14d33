from django.contrib.auth.models import User
from django.db import connection
from django.test import TestCase

from tracker.models import Issue


class EventTests(TestCase):
    def setUp(self):
        with connection.cursor() as cursor:     # a TransactionTestCase or --keepdb may have left events
            cursor.execute("SELECT coalesce(max(id), 0) FROM outbox.event")
            self.start = cursor.fetchone()

    def events(self):
        with connection.cursor() as cursor:
            cursor.execute("SELECT outbox.flush()")     # for rules with "serialize": "commit"
            cursor.execute("SELECT row_to_json(e) FROM outbox.event AS e WHERE id > %s ORDER BY id", self.start)
            return [event for (event,) in cursor]

    def test_a_request_names_its_user(self):
        user = User.objects.create(username="example")
        self.client.force_login(user)
        self.client.post("/issues/", {"title": "Login fails"})
        self.assertEqual([(e["event_type"], e["initiator_id"]) for e in self.events()], [("issue.created", str(user.pk))])

    def test_private_notes_stay_private(self):
        issue = Issue.objects.create(title="Login fails")
        issue.private_notes = "secret"
        issue.save()
        (event,) = self.events()
        self.assertEqual(set(event["payload"]["data"]), {"id", "title", "updated_at"})
