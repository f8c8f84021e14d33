"""The application of the soak test. It cannot deadlock by itself, so every error that it gets is a fault.

A transaction visits entities in one global order, and locks each before it changes its children. A child row belongs to one writer.
Two writers can still change the lists of one entity at the same time.
"""

import time

from tracked_tables import ROWS

HOT_ROWS = 3        # half of all visits go to these, so that writers meet
CHILD_ROWS = 2      # per writer, parent and child table
BULK_ROWS = 30
BURST = 8           # updates of one row, enough for a run on Redis
TAGGED_USER = "user-of-"


def insertion(table, keys):
    values = keys | table.values
    return f"INSERT INTO {table.name} ({', '.join(values)}) VALUES ({', '.join(values.values())}) ON CONFLICT DO NOTHING"


class Writer:
    """One session for the whole run, so that its caches meet every invalidation and its memory can be watched."""

    def __init__(self, session, number, tables, findings):
        self._session = session
        self._number = number
        self._tables = tables
        self._findings = findings
        # Issues have the most child tables.
        self._weights = [1 + len(table.children) for table in tables]
        self._uncommitted = []      # what to count if the transaction commits
        self._comment = ""

    def transaction(self, chance):
        execute = self._session.execute
        self._uncommitted.clear()
        try:
            execute("BEGIN")
            self._comment = self._tags() if chance.random() < 0.5 else ""
            self._write(chance)
            self._end(chance)
        except Exception:
            if not self._session.closed:
                execute("ROLLBACK")
            raise

    def look(self):
        """Called between the statements of a transaction."""

    def _tags(self):
        """The user is named after the transaction, so that a consumer can tell if the tag reaches another one's event."""
        xid = int(self._session.execute("SELECT pg_current_xact_id()").fetchone()[0])
        return f" /*traceparent='00-{xid:032x}-{xid:016x}-01',user_id='{TAGGED_USER}{xid}'*/"

    def _write(self, chance):
        if chance.random() < 0.01:
            self._update_many(chance)
        else:
            self._visit_some(chance)

    def _end(self, chance):
        # The pause lets another session's invalidations arrive between a change and its commit.
        if chance.random() < 0.3:
            time.sleep(chance.uniform(0, 0.03))
        self.look()
        end = chance.choices(("COMMIT", "ROLLBACK", "PREPARE"), (85, 10, 5))[0]
        if end == "PREPARE":
            name = f"writer {self._session.info.backend_pid}"       # must be unique on the server
            self._session.execute(f"PREPARE TRANSACTION '{name}'")
            self._session.execute(f"COMMIT PREPARED '{name}'")
        else:
            self._session.execute(end)
        for what in ["rollbacks"] if end == "ROLLBACK" else ["commits", *self._uncommitted]:
            self._findings.count(what)

    def _update_many(self, chance):
        table = chance.choice(self._tables)
        first = chance.randrange(ROWS - BULK_ROWS)
        for number in range(first, first + BULK_ROWS):
            self._change(table, table.key, "update", {"n": number}, chance)

    def _visit_some(self, chance):
        indexes = chance.choices(range(len(self._tables)), self._weights, k=chance.choice((1, 1, 2, 4)))
        for index, number in sorted({(index, chance.randrange(chance.choice((HOT_ROWS, ROWS)))) for index in indexes}):
            if chance.random() < 0.3:
                self.look()
            savepoint = chance.random() < 0.25
            if savepoint:
                self._session.execute("SAVEPOINT visit")
            self._visit(self._tables[index], {"n": number}, chance)
            if savepoint:
                self._session.execute(chance.choice(("RELEASE visit", "ROLLBACK TO visit")))

    def _visit(self, table, row, chance):
        # A DELETE must come first, because two writers that both upgrade their shared lock would deadlock.
        if chance.random() < 0.06:
            self._change(table, table.key, "delete", row, chance)
            if chance.random() < 0.7:
                return
        self._insert(table, {"id": table.key}, row, chance)
        if not self._session.execute(f"SELECT FROM {table.name} WHERE id = {table.key} FOR KEY SHARE", row).rowcount:
            return
        for _ in range(chance.choice((1, 1, 2, 3))):
            if table.children and chance.random() < 0.7:
                self._visit_child(table, chance.choice(table.children), row, chance)
            else:
                kind = chance.choices(("update", "touch", "soft delete", "restore"), (12, 2, 1, 4))[0]
                self._change(table, table.key, kind, row, chance)

    def _visit_child(self, parent, child, row, chance):
        row = row | {"slot": self._number * CHILD_ROWS + chance.randrange(CHILD_ROWS)}
        key = "md5(%(n)s::text || ' ' || %(slot)s)::uuid"
        if not self._insert(child, {"id": key, child.parent: parent.key}, row, chance):
            self._change(child, key, chance.choice(("update", "update", "soft delete", "restore", "delete")), row, chance)

    def _insert(self, table, keys, row, chance):
        return self._run(insertion(table, keys), row, chance)

    def _change(self, table, key, kind, row, chance):
        live = f"WHERE id = {key} AND deleted_at IS NULL"
        self._run({"update": f"UPDATE {table.name} SET {table.change} {live}",
                   "touch": f"UPDATE {table.name} SET updated_at = clock_timestamp() {live}",
                   "soft delete": f"UPDATE {table.name} SET deleted_at = now() {live}",
                   "restore": f"UPDATE {table.name} SET deleted_at = NULL WHERE id = {key} AND deleted_at IS NOT NULL",
                   "delete": f"DELETE FROM {table.name} WHERE id = {key}"}[kind], row, chance)

    def _run(self, sql, row, chance):
        return self._session.execute(sql + self._comment, row | {"v": chance.randrange(10**9)}).rowcount


class RestrictedWriter(Writer):
    """Also calls the function that rules call, and must see only the row of its own role."""

    def look(self):
        role = self._session.info.user
        seen = self._session.execute("SELECT seen()").fetchone()[0]
        self._findings.expect("the application saw the wrong rows", seen, role, role)
        self._findings.count("row security checks")

    def _write(self, chance):
        if chance.random() < 0.1:
            self._change_repeatedly(chance.choice([table for table in self._tables if table.is_mixed]), chance)
        else:
            super()._write(chance)

    def _change_repeatedly(self, table, chance):
        # Every role can see this row and the next.
        row = {"n": 4 * chance.randrange(chance.choice((1, ROWS // 4)))}
        chance.choice((self._insert_and_change, self._update_and_update, self._update_pair, self._update_often))(table, row, chance)

    def _insert_and_change(self, table, row, chance):
        again = f"change_again('{table.name}', id, {chance.random() < 0.3})"
        self._change(table, table.key, "delete", row, chance)
        self._change_twice(insertion(table, {"id": table.key}), again, row, chance)

    def _update_and_update(self, table, row, chance):
        self._change_twice(f"UPDATE {table.name} SET {table.change} WHERE id = {table.key} AND deleted_at IS NULL",
                           f"change_again('{table.name}', id, false)", row, chance)

    def _change_twice(self, first, again, row, chance):
        what, sql = chance.choice((("rows changed again after a CTE", f"WITH o AS ({first} RETURNING id) SELECT {again} FROM o"),
                                   ("rows changed again in RETURNING", f"{first} RETURNING {again}")))
        if self._session.execute(sql, row | {"v": chance.randrange(10**9)}).fetchall() == [(1,)]:
            self._uncommitted.append(what)

    def _update_pair(self, table, row, chance):
        """The trigger of each row updates the other one."""
        pair = [row["n"], row["n"] + 1]
        for number in pair:
            self._insert(table, {"id": table.key}, {"n": number}, chance)
            if not self._run(f"SELECT FROM {table.name} WHERE id = {table.key} AND deleted_at IS NULL FOR NO KEY UPDATE",
                             {"n": number}, chance):
                return
        amount = chance.randrange(10**9)
        self._session.execute(f"UPDATE {table.name} SET amount = %s, workspace_id = 'shared' WHERE id = ANY (%s)", (amount, pair))
        if self._session.execute(f"SELECT FROM {table.name} WHERE amount = %s AND id = ANY (%s)", (amount + 1, pair)).rowcount == 2:
            self._uncommitted.append("rows changed again by a trigger")

    def _update_often(self, table, row, chance):
        self._insert(table, {"id": table.key}, row, chance)
        for _ in range(BURST):
            self._change(table, table.key, "update", row, chance)


class Importer(RestrictedWriter):
    """Truncates a table between other changes. That cannot keep the order of locks, so its tables have no other writer."""

    def _write(self, chance):
        table = chance.choice(self._tables)
        # A transaction that locked the list's table first, and its parent later, could deadlock with a reader of both.
        targets = chance.choice((f"{table.name}, {table.name}_tag", f"{table.name} CASCADE", f"{table.name}_tag"))
        self._import(table, chance)
        for _ in range(chance.choice((1, 1, 2))):
            undone = chance.random() < 0.15
            self._session.execute(f"SAVEPOINT reload; TRUNCATE {targets}; {'ROLLBACK TO' if undone else 'RELEASE'} reload")
            self._uncommitted += ["truncations"] * (not undone)
            self._import(table, chance)

    def _import(self, table, chance):
        """Changes so few rows that the same ones come before and after a TRUNCATE, and sometimes those of another table."""
        for _ in range(chance.randrange(4)):
            target, row = chance.choice((table, table, chance.choice(self._tables))), {"n": chance.randrange(HOT_ROWS)}
            step = chance.choices(("visit", "delete", "repeat"), (6, 2, 1))[0]
            if step == "visit":
                self._visit(target, row, chance)
            elif step == "delete":
                self._change(target, target.key, "delete", row, chance)
            else:
                self._change_repeatedly(target, chance)
