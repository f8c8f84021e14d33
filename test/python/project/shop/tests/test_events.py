"""emit() and captured_events(), in a TestCase as an application would use them."""

from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

from django.db import connection, transaction
from django.test import TestCase

from outbox_relay.django import emit, initiator, schedule, unschedule
from outbox_relay.django.testing import Event, captured_events
from shop.models import Cart, Item


class ScheduleTests(TestCase):
    def test_an_event_is_replaced_and_cancelled(self):
        due = datetime(2100, 1, 1, tzinfo=timezone.utc)
        self.assertEqual(schedule("k", due, "t", 1), due)
        with initiator(7):
            self.assertLess(schedule("k", due, "t", {"on": date(2100, 1, 2)}, entity_type="task", entity_id=5,
                                     max_wait=timedelta(hours=1)), due)
        with connection.cursor() as cursor:
            cursor.execute("SELECT payload::text, entity_id, initiator_id FROM outbox.scheduled")
            self.assertEqual(cursor.fetchall(), [('{"on": "2100-01-02"}', "5", "7")])
        self.assertEqual([unschedule("k"), unschedule("k")], [True, False])

    def test_a_key_may_be_a_number_but_the_time_must_be_a_datetime(self):
        schedule(7, datetime(2100, 1, 1, tzinfo=timezone.utc), "t", 1)
        self.assertTrue(unschedule(7))
        with self.assertRaisesMessage(TypeError, "must be a datetime, not date"):
            schedule("k", date(2100, 1, 1), "t", 1)


class EmitTests(TestCase):
    databases = {"default", "other"}

    def test_a_payload_that_is_encoded_already_gets_a_warning(self):
        with captured_events() as events, self.assertLogs("outbox_relay", "WARNING") as logs:
            emit("encoded", '{"a": 1}')
            emit("plain", "{name}")
        self.assertEqual([event.payload for event in events], ['{"a": 1}', "{name}"])
        self.assertEqual([record.args for record in logs.records], [("encoded",)])

    def test_every_argument_reaches_the_event(self):
        with captured_events() as events, initiator(7, "SYSTEM.BILLING"):
            event_id = emit("invoice.sent", {"due": date(2025, 1, 15), "total": Decimal("1.50"), "note": "100% 'paid'"},
                            entity_type="invoice", entity_id=17, ordering_key=0, workspace_id=UUID(int=1), project_id="p",
                            schema_version="2", headers={"attempt": 1})
        self.assertEqual(events, [Event(
            event_id=event_id, event_type="invoice.sent", entity_type="invoice", entity_id="17", ordering_key="0",
            workspace_id=str(UUID(int=1)), project_id="p", initiator_id="7", initiator_type="SYSTEM.BILLING", schema_version="2",
            headers={"attempt": 1}, payload={"due": "2025-01-15", "total": "1.50", "note": "100% 'paid'"})])

    def test_it_does_not_inherit_the_initiator_of_an_earlier_write(self):
        with initiator(7, "SYSTEM.BILLING"):
            Item.objects.create(name="a")
        with captured_events() as events:
            emit("ping", None)
        self.assertEqual([(event.payload, event.initiator_id, event.initiator_type) for event in events], [(None, None, "USER")])

    def test_an_event_id_makes_it_idempotent(self):
        with captured_events() as events:
            self.assertEqual([emit("ping", number, event_id=UUID(int=5)) for number in (1, 2)], [UUID(int=5)] * 2)
        self.assertEqual([event.payload for event in events], [1])

    def test_it_rolls_back_with_the_transaction_of_its_database(self):
        with captured_events() as events, captured_events("other") as other_events, transaction.atomic():
            emit("lost", {})
            emit("kept", {}, using="other")
            transaction.set_rollback(True)
        self.assertEqual((events, [event.event_type for event in other_events]), ([], ["kept"]))

    def test_a_payload_that_is_not_json_leaves_the_transaction_usable(self):
        with self.assertRaises(ValueError):
            emit("ping", float("nan"))
        self.assertEqual(Item.objects.count(), 0)


class CapturedEventsTests(TestCase):
    def test_a_coalescing_rule_sees_the_block_as_one_transaction(self):
        Cart.objects.create(total=1)
        with captured_events() as events, initiator(7):
            Cart.objects.update(total=2)
            Cart.objects.update(total=3)
        (event,) = events
        self.assertEqual((event.event_type, event.payload["data"]["total"], event.payload["previous_attributes"]),
                         ("cart.updated", 3, {"total": 1}))

    def test_rule_sql_sees_the_setting_as_it_would_at_commit(self):
        with captured_events() as events:
            with initiator(7):
                Cart.objects.create(total=1)
        self.assertEqual([event.payload["data"]["setting"] for event in events], ["7"])

    def test_blocks_nest_and_add_no_queries(self):
        with self.assertNumQueries(2), captured_events() as outer:
            Item.objects.create(name="a")
            with captured_events() as inner:
                Item.objects.create(name="b")
        self.assertEqual([[event.payload["data"]["name"] for event in events] for events in (outer, inner)], [["a", "b"], ["b"]])
