"""With --jobs, pg_restore may create a partitioned table's triggers before it loads the partitions.

Here they always come first, because only the partitions are restored.
"""

SCHEMA = """
    CREATE TABLE orders (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE boards (id int PRIMARY KEY);
    CREATE TABLE cards (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE messages (id int PRIMARY KEY, event_type text DEFAULT 'sent', payload json DEFAULT '{}') PARTITION BY RANGE (id);
    INSERT INTO boards VALUES (1);"""
TABLES = ("orders", "cards", "messages")
RULES = """SELECT outbox.track('orders'), outbox.adopt('messages'),
                  outbox.track('boards', '{"lists": {"cards": {"table": "cards", "key": "id", "value": "id"}}}')"""


def test_only_the_rows_of_a_restored_partition_leave_no_events(brokerless):
    def restore(*options):
        pg.run_client("pg_restore", "--exit-on-error", "-j8", "-d", "postgres", *options, dump)

    def count(event_type="%"):
        return pg.value("SELECT count(*) FROM outbox.event WHERE event_type LIKE %s", (event_type,))

    pg, dump = brokerless, brokerless.directory / "dump"
    pg.execute(SCHEMA + "".join(f"CREATE TABLE {t}_1 PARTITION OF {t} DEFAULT; INSERT INTO {t} VALUES (1);" for t in TABLES))
    pg.run_client("pg_dump", "-Fc", "--section=pre-data", "--section=data", "-t", "public.*_1", "-f", dump)
    pg.execute(f"DROP TABLE orders_1, cards_1, messages_1; {RULES}")
    restore()
    assert (count(), [pg.value(f"SELECT count(*) FROM {table}") for table in TABLES]) == (0, [1, 1, 1])

    pg.execute("DELETE FROM orders; CREATE ROLE writer LOGIN; GRANT ALL ON orders_1 TO writer")
    restore("--data-only", "-t", "orders_1")
    assert count("orders.created") == 1
    for user, name in ("writer", "pg_restore"), ("postgres", "loader"):
        with pg.connect(user=user) as session:
            session.execute(f"SET application_name = {name}; TRUNCATE orders_1; INSERT INTO orders_1 VALUES (1)")
    assert count("orders.created") == 3
