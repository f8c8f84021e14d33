"""What administrators, migrations and monitoring do beside the application.

One thread runs all of it, and each statement names one table. Without the extension, that cannot fail the application.
"""

from collections import Counter

import deliveries
import streams
import tracked_tables
from harness import jobs

AUTOVACUUM = {"autovacuum_naptime": "1s", "autovacuum_vacuum_threshold": "20", "autovacuum_vacuum_scale_factor": "0",
              "autovacuum_analyze_threshold": "20", "autovacuum_analyze_scale_factor": "0", "autovacuum_vacuum_cost_delay": "0"}
ALTERATIONS = ("ALTER TABLE {0} ALTER updated_at SET STATISTICS 50", "ALTER TABLE {0} ALTER updated_at SET DEFAULT now()",
               "ALTER TABLE {0} ADD CONSTRAINT harmless CHECK (id IS NOT NULL) NOT VALID; ALTER TABLE {0} DROP CONSTRAINT harmless")
# A dropped column takes memory in every session for good. Without a limit, they would look like a leak.
ADD_AND_DROP = "ALTER TABLE {0} ADD spare int DEFAULT 1; ALTER TABLE {0} DROP spare"
MAX_DROPPED_COLUMNS = 50
# The contract has no history, as after a schema-only restore.
REBUILD = """
    CREATE TABLE IF NOT EXISTS rebuilt (id int PRIMARY KEY);
    SELECT outbox.track('rebuilt', '{"contract": "compatible", "condition": "id > 0"}');
    DELETE FROM outbox.schema_history WHERE name = 'rebuilt';
    CREATE TABLE rebuilt_copy (LIKE rebuilt INCLUDING ALL); DROP TABLE rebuilt; ALTER TABLE rebuilt_copy RENAME TO rebuilt;
    SELECT outbox.alter_rule('rebuilt', '{}')
"""
OWN_TABLES = "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' ORDER BY 1"


class Disturbances:
    def __init__(self, pg, session, tables, findings):
        self._pg = pg
        self._session = session
        self._findings = findings
        self._written = [member.name for table in tables for member in (table, *table.children)]
        self._all = self._written + ["secret", "stored", "tally", "handled", "issue_types"]
        # These get no GRANT, which fails beside a TRUNCATE, and no DDL, whose check of a list reads the rule's other table.
        self._reloaded = [name + suffix for name in tracked_tables.RELOADED for suffix in ("", "_tag")]
        self._dropped_columns = 0
        self._own = [name for name, in session.execute(OWN_TABLES)]

    def disturb(self, chance):
        weights = {self._analyze: 6, self._vacuum_full: 3, self._grant: 3, self._replace_function: 3, self._alter_table: 4,
                   self._reload: 1, self._create_temporary_table: 1, self._monitor: 1, self._rebuild_table: 1}
        chance.choices(list(weights), weights.values())[0](chance)
        self._findings.count("disturbances")

    def _any_table(self, chance):
        return chance.choice(chance.choice((self._all, self._all, self._all, self._reloaded, self._own, self._own)))

    def _analyze(self, chance):
        self._session.execute(f"ANALYZE {self._any_table(chance)}")

    def _vacuum_full(self, chance):
        """In a new session, because the server keeps about 700 bytes in its caches each time, also without the extension."""
        self._pg.execute(f"VACUUM FULL {self._any_table(chance)}")

    def _grant(self, chance):
        self._session.execute(chance.choice(("GRANT SELECT ON {} TO pg_monitor", "REVOKE SELECT ON {} FROM pg_monitor"))
                              .format(chance.choice(self._all)))

    def _replace_function(self, chance):
        self._session.execute(chance.choice(tracked_tables.FUNCTIONS + deliveries.FUNCTIONS))

    def _alter_table(self, chance):
        alteration = chance.choice(ALTERATIONS + (ADD_AND_DROP,) * (self._dropped_columns < MAX_DROPPED_COLUMNS))
        self._dropped_columns += alteration == ADD_AND_DROP
        self._session.execute(alteration.format(chance.choice(self._written)))

    def _rebuild_table(self, _):
        with self._pg.connect() as session:
            session.execute(REBUILD)

    def _reload(self, chance):
        # ALTER SYSTEM replaces the file atomically. Workers start all the time, and must not read one that is half written.
        self._session.execute(f"ALTER SYSTEM SET outbox_relay.batch_size = {chance.choice((10, 100, 1000))}")
        self._session.execute("SELECT pg_reload_conf()")

    def _create_temporary_table(self, _):
        """A session's first temporary table can create a schema, which invalidates the plans of all sessions."""
        self._pg.execute("CREATE TEMPORARY TABLE scratch ()")

    def _monitor(self, _):
        self._session.execute("SELECT outbox.metrics(), outbox.health(), outbox.record_history('1 s'),"
                              " (SELECT count(*) FROM outbox.history())")


class Backfills:
    """Keeps one backfill running at a time, of any table and to any destination."""

    # The inbox gets whatever the relay `default` sends.
    RECEIVERS = [({"relay": "default"}, ("queue", "inbox")), ({"relay": "handler"}, ("handler",)),
                 ({"relay": streams.RELAY}, ("stream",)),
                 *(({"webhook": name}, (name,)) for name in deliveries.TRANSFORM_ROLES)]

    def __init__(self, pg, tables, findings):
        self.snapshots = Counter()      # written by the finished jobs, for each destination
        self._pg = pg
        self._tables = tables
        self._findings = findings
        self._running = None

    def start_next(self, chance):
        if self.finished():
            options, destinations = chance.choice(self.RECEIVERS)
            self._running = jobs.backfill(self._pg, chance.choice(self._tables).name, **options), destinations

    def finished(self):
        if self._running:
            job, destinations = self._running
            state, emitted, detail = self._pg.execute("SELECT state, emitted, detail FROM outbox.jobs WHERE job_id = %s", (job,))[0]
            if state == "running":
                return False
            self._findings.expect("a backfill failed", state, "done", detail)
            self._findings.count("backfills")
            self.snapshots.update(dict.fromkeys(destinations, emitted))
            self._running = None
        return True
