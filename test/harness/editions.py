"""A session in either edition, for the tests of rules that hold in both."""

import itertools
import json
from contextlib import contextmanager

import psycopg

from harness import sql_edition

EDITIONS = ("extension", "SQL edition")
SALT = "pepper"
EVENTS = """SELECT payload::text, event_type, entity_type, entity_id, ordering_key, workspace_id, project_id, initiator_id,
                   initiator_type, schema_version, headers FROM outbox.event
             WHERE event_type <> 'outbox.uncaptured' OR payload #>> '{data,inserted}' IS NOT NULL     -- only the extension sees DDL
             ORDER BY id OFFSET %s"""


class Edition:
    def __init__(self, pg, session):
        self.pg, self.session, self._last = pg, session, 0

    def run(self, sql, parameters=None):
        cursor = self.session.execute(sql, parameters)
        return cursor.fetchall() if cursor.description else None

    def track(self, table, rule=None):
        return self.run(sql_edition.call("track", table, rule or {}))[0][0]

    def alter_rule(self, table, changes):
        return self.run(sql_edition.call("alter_rule", table, changes))[0][0]

    def hidden(self, table):
        return self.run("SELECT hidden FROM outbox.rules WHERE target = %s::regclass", (table,))[0][0]

    def news(self, fields="event_type, entity_id, payload"):
        """Those fields of the events since the last call."""
        rows = self.run(f"SELECT id, {fields} FROM outbox.event WHERE id > {self._last} ORDER BY id")
        self._last = rows[-1][0] if rows else self._last
        return [row[1:] for row in rows]


@contextmanager
def connected(make_server, name):
    if name == "extension":
        pg, user = make_server(outbox_relay__databases="none").start().install(), "postgres"
    else:
        pg, user = sql_edition.install(sql_edition.stock_server(make_server)), "ann"
    with pg.connect(user=user) as session:
        yield Edition(pg, session)


class Editions:
    def __init__(self, pg, native, edition):
        self.pg, self.sessions = pg, (native, edition)
        self.compared = 0

    def attempt(self, sql):
        """Runs it in both, and returns their common rows or SQLSTATE."""
        native, edition = (self._outcome(session, sql) for session in self.sessions)
        assert edition == native, f"{sql}\nSQL edition: {edition}\nextension:   {native}"
        return native

    def run(self, sql):
        print(sql)
        for session in self.sessions:
            session.execute(sql)

    def compare(self, in_any_order=False):
        """Ignores the whitespace of payloads, and on request the order of their members."""
        def parsed(payload):
            return json.loads(payload, object_pairs_hook=dict if in_any_order else tuple, parse_float=lambda text: {text})

        native, edition = ([(parsed(payload), *fields, headers and {name: parsed(value) if name.endswith("-payload") else value
                                                                    for name, value in headers.items()})
                            for payload, *fields, headers in session.execute(EVENTS, (self.compared,))]
                           for session in self.sessions)
        for expected, found in itertools.zip_longest(native, edition):
            assert found == expected, f"\nSQL edition: {found}\nextension:   {expected}"
        self.compared += len(native)

    @staticmethod
    def _outcome(session, sql):
        try:
            cursor = session.execute(sql)
        except psycopg.Error as error:
            print(sql, error, sep="\n")
            return error.sqlstate
        return cursor.fetchall() if cursor.description else None


@contextmanager
def side_by_side(start_installed):
    """The ordinary role `ann` in two databases of one server, which have one edition each."""
    pg = start_installed(outbox_relay__databases="none", outbox_relay__mask_salt=SALT, autovacuum="off")
    pg.execute("""CREATE ROLE ann LOGIN; ALTER DATABASE postgres OWNER TO ann;
                  SELECT outbox.grant_access('ann', 'migration', 'application', 'testing', 'operator');
                  GRANT EXECUTE ON FUNCTION outbox.grant_access TO ann""")
    pg.execute("CREATE DATABASE app OWNER ann")
    with pg.connect(user="ann", prepare_threshold=None) as native, pg.connect("app", "ann", prepare_threshold=None) as edition:
        edition.execute(f"{sql_edition.SCRIPT} SELECT outbox.set_mask_salt('{SALT}')")
        yield Editions(pg, native, edition)
