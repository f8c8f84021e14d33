from django.contrib.auth.models import User
from django.test import TestCase

from outbox_relay.django.testing import captured_events
from tracker.models import Issue


class EventTests(TestCase):
    def test_a_request_names_its_user(self):
        user = User.objects.create(username="example")
        self.client.force_login(user)
        with captured_events() as events:
            self.client.post("/issues/", {"title": "Login fails"})
        self.assertEqual([(event.event_type, event.initiator_id) for event in events], [("issue.created", str(user.pk))])

    def test_private_notes_stay_private(self):
        with captured_events() as events:
            issue = Issue.objects.create(title="Login fails")
            issue.private_notes = "secret"
            issue.save()
        (event,) = events
        self.assertEqual(set(event.payload["data"]), {"id", "title", "updated_at"})
