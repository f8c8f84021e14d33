"""A client of outbox.receive(), which hands its events over as a handler does."""

import json

import psycopg

RELAY, ROLE = "consumer", "cat"
FAILING_RELAY = "failing_consumer"      # see operators.Repairs
RECEIVE = ("SELECT event_id, (to_jsonb(e) - 'headers' - 'ordinality')::text"
           f" FROM outbox.receive('{RELAY}', %s, '100 ms') WITH ORDINALITY AS e")
# The first event is always named. Left out three times, it would fail, which counts as a fault here.
HIDING = f"{RECEIVE} WHERE ordinality = 1 OR random() < 0.7"


def create(pg):
    pg.execute("SELECT outbox.create_relay(%s, %s)", (RELAY, json.dumps({"consumer": ROLE, "lanes": 2})))


def accept_tickets(session, _):
    with session.transaction():
        batch = session.execute("SELECT event_id, to_jsonb(e)::text FROM outbox.receive(%s, 100, '0') AS e", (FAILING_RELAY,))
        handled = []
        for event_id, event in batch.fetchall():
            try:
                with session.transaction():
                    session.execute("SELECT public.accept(%s)", (event,))
            except psycopg.errors.RaiseException as error:
                session.execute("SELECT outbox.ack_events(%s, %s, %s, %s)", (FAILING_RELAY, handled, event_id, str(error)))
                return
            handled.append(event_id)
        session.execute("SELECT outbox.ack_events(%s, %s)", (FAILING_RELAY, handled))


class Client:
    def __init__(self, session, findings):
        self._session, self._findings = session, findings

    def transaction(self, chance):
        with self._session.transaction(force_rollback=(rolls_back := chance.random() < 0.1)):
            query = HIDING if chance.random() < 0.2 else RECEIVE
            events = self._session.execute(query, (chance.choice([5, 1000]),)).fetchall()
            handled = events[:chance.randint(1, len(events))] if events and chance.random() < 0.3 else events
            self._session.execute("INSERT INTO handled (role, seen, event) SELECT current_user, seen(), unnest(%s::jsonb[])",
                                  ([event for _, event in handled],))
            self._session.execute("SELECT outbox.ack_events(%s, %s)", (RELAY, [event_id for event_id, _ in handled]))
        if handled != events and not rolls_back:
            self._findings.count("partial acknowledgements")
        if events:
            self._findings.count("batches rolled back" if rolls_back else "batches acknowledged")
