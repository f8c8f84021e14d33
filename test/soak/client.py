"""A client of outbox.receive(), which hands its events over as a handler does."""

import json

RELAY, ROLE = "consumer", "cat"
RECEIVE = f"SELECT (to_jsonb(e) - 'headers')::text FROM outbox.receive('{RELAY}', %s, '100 ms') AS e"


def create(pg):
    pg.execute("SELECT outbox.create_relay(%s, %s)", (RELAY, json.dumps({"consumer": ROLE, "lanes": 2})))


class Client:
    def __init__(self, session, findings):
        self._session, self._findings = session, findings

    def transaction(self, chance):
        with self._session.transaction(force_rollback=(rolls_back := chance.random() < 0.1)):
            events = self._session.execute(RECEIVE, (chance.choice([5, 1000]),)).fetchall()
            self._session.execute("INSERT INTO handled (role, seen, event) SELECT current_user, seen(), unnest(%s::jsonb[])",
                                  ([event for event, in events],))
            self._session.execute("SELECT outbox.ack(%s)", (RELAY,))
        if events:
            self._findings.count("batches rolled back" if rolls_back else "batches acknowledged")
