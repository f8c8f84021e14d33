"""A session in either edition, for the tests of rules that hold in both."""

from contextlib import contextmanager

from harness import sql_edition

EDITIONS = ("extension", "SQL edition")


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
