"""How migrations grow with the number of tenant schemas. Each tenant has a rule with a contract, a list and a query."""

import time
from statistics import median

import psycopg

from harness.postgres import Postgres

SIZES = 50, 500, 5000
TENANT = """
    CREATE SCHEMA s{0};
    CREATE TABLE s{0}.orders (id int PRIMARY KEY, total int);
    CREATE TABLE s{0}.lines (order_id int, sku int, PRIMARY KEY (order_id, sku));
    CREATE TABLE s{0}.plans (level int);
    SELECT outbox.track('s{0}.orders', '{{"prefix": "s{0}", "entity": "order", "contract": "compatible",
        "enrich": {{"plan": "SELECT max(level) FROM plans"}},
        "lists": {{"skus": {{"table": "lines", "key": "order_id", "value": "sku"}}}}}}')
"""
STEPS = {
    "`ALTER TABLE`, tracked": "ALTER TABLE orders ADD note int",
    "`ALTER TABLE`, of a list": "ALTER TABLE lines ADD note int",
    "`CREATE TABLE`": "CREATE TABLE notes (id int PRIMARY KEY)",
    "`ALTER TABLE`, untracked": "ALTER TABLE notes ADD note int",
    "`TRUNCATE`": "TRUNCATE orders, lines",
    "`track()`": "SELECT outbox.track('notes')",
    "`DROP TABLE`, tracked": "DROP TABLE notes",
}
IN_NEW_SESSION = {
    "A new session's first write": "INSERT INTO orders VALUES (1)",
    "A new session's first `ALTER TABLE`": "ALTER TABLE plans ADD note int",
    "`health()`": "SELECT outbox.health()",
}
SAMPLES = 15
RESET = "DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay"


def milliseconds(session: psycopg.Connection[object], tenant: int, statement: str) -> float:
    session.execute(f"SET search_path = s{tenant}")
    start = time.perf_counter()
    session.execute(statement, prepare=False)
    return (time.perf_counter() - start) * 1000


def in_new_session(pg: Postgres, tenant: int, statement: str) -> float:
    with pg.connect() as session:
        return milliseconds(session, tenant, statement)


def measure(pg: Postgres, tenants: range) -> list[float]:
    with pg.connect() as session:
        times = [median(milliseconds(session, tenant, step) for tenant in tenants) for step in STEPS.values()]
    return times + [median(in_new_session(pg, tenant, step) for tenant in tenants) for step in IN_NEW_SESSION.values()]


def for_each(pg: Postgres, tenants: range, statement: str) -> None:
    """Reconnects now and then, because the server's own DDL slows down in a session that has cached many tables."""
    for start in range(0, len(tenants), 50):
        with pg.connect() as session:
            for tenant in tenants[start:start + 50]:
                session.execute(statement.format(tenant))


def run(pg: Postgres) -> None:
    pg.execute(RESET)
    results = []
    for existing, size in zip((0, *SIZES), SIZES):
        for_each(pg, range(existing, size), TENANT)
        results.append(measure(pg, range(size - SAMPLES, size)))
    print("| | " + " | ".join(f"{size:,} tenants, ms" for size in SIZES) + " | Ratio |\n|---|---:|---:|---:|---:|")
    for name, times in zip(STEPS | IN_NEW_SESSION, zip(*results)):
        print(f"| {name} | " + " | ".join(f"{value:.1f}" for value in (*times, times[-1] / times[0])) + " |", flush=True)
    for_each(pg, range(SIZES[-1]), "DROP SCHEMA s{0} CASCADE")
    pg.execute(RESET)
