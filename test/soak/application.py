"""The application of the soak test. It cannot deadlock by itself, so every error that it gets is a fault.

A transaction visits entities in one global order, and locks each before it changes its children. A child row belongs to one writer.
Two writers can still change the lists of one entity at the same time.
"""

import time

from tracked_tables import ROWS

HOT_ROWS = 3        # half of all visits go to these, so that writers meet
CHILD_ROWS = 2      # per writer, parent and child table
BULK_ROWS = 30


class Writer:
    """One session for the whole run, so that its caches meet every invalidation and its memory can be watched."""

    def __init__(self, session, number, tables, findings):
        self._session = session
        self._number = number
        self._tables = tables
        self._findings = findings
        # Issues have the most child tables.
        self._weights = [1 + len(table.children) for table in tables]

    def transaction(self, chance):
        execute = self._session.execute
        try:
            execute("BEGIN")
            if chance.random() < 0.01:
                self._update_many(chance)
            else:
                self._visit_some(chance)
            self._end(chance)
        except Exception:
            if not self._session.closed:
                execute("ROLLBACK")
            raise

    def look(self):
        """Called between the statements of a transaction."""

    def _end(self, chance):
        # The pause lets another session's invalidations arrive between a change and its commit.
        if chance.random() < 0.3:
            time.sleep(chance.uniform(0, 0.03))
        self.look()
        end = chance.choices(("COMMIT", "ROLLBACK", "PREPARE"), (85, 10, 5))[0]
        if end == "PREPARE":
            self._session.execute(f"PREPARE TRANSACTION 'writer {self._number}'")
            self._session.execute(f"COMMIT PREPARED 'writer {self._number}'")
        else:
            self._session.execute(end)
        self._findings.count("rollbacks" if end == "ROLLBACK" else "commits")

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
        values = keys | table.values
        return self._run(f"INSERT INTO {table.name} ({', '.join(values)}) VALUES ({', '.join(values.values())})"
                         " ON CONFLICT DO NOTHING", row, chance)

    def _change(self, table, key, kind, row, chance):
        live = f"WHERE id = {key} AND deleted_at IS NULL"
        self._run({"update": f"UPDATE {table.name} SET {table.change} {live}",
                   "touch": f"UPDATE {table.name} SET updated_at = clock_timestamp() {live}",
                   "soft delete": f"UPDATE {table.name} SET deleted_at = now() {live}",
                   "restore": f"UPDATE {table.name} SET deleted_at = NULL WHERE id = {key} AND deleted_at IS NOT NULL",
                   "delete": f"DELETE FROM {table.name} WHERE id = {key}"}[kind], row, chance)

    def _run(self, sql, row, chance):
        return self._session.execute(sql, row | {"v": chance.randrange(10**9)}).rowcount


class RestrictedWriter(Writer):
    """Also calls the function that rules call, and must see only the row of its own role."""

    def look(self):
        role = self._session.info.user
        seen = self._session.execute("SELECT seen()").fetchone()[0]
        self._findings.expect("the application saw the wrong rows", seen, role, role)
        self._findings.count("row security checks")
