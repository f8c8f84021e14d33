"""How contracts and outbox.asyncapi() grow with the number of tracked tables."""

from statistics import median

import tenants
from backfill import seconds
from harness.postgres import Postgres

SIZES = 20, 200
TABLE = """CREATE TABLE many.t{0} (id bigint PRIMARY KEY, name text
               NOT NULL, owner uuid, amount numeric, tags text[], at timestamptz);
           SELECT outbox.track('many.t{0}');"""
STEPS = {
    "Setting all contracts": """SELECT outbox.alter_rule(target, '{"contract": "compatible"}') FROM outbox.rules""",
    "`asyncapi()`": "SELECT length(outbox.asyncapi()::text)",
    "An unrelated `ALTER TYPE`": "ALTER TYPE many.color ADD VALUE 'blue'",
    "An unrelated `CREATE TABLE`": "CREATE TABLE many.unrelated (id int PRIMARY KEY)",
}
RESET = "DROP SCHEMA IF EXISTS many CASCADE; DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay"


def measure(pg: Postgres, tables: int) -> list[float]:
    pg.execute(f"{RESET}; CREATE SCHEMA many; CREATE TYPE many.color AS ENUM ('red')")
    pg.execute("VACUUM")
    pg.execute("".join(map(TABLE.format, range(tables))))
    return [seconds(pg, statement) for statement in STEPS.values()]


def run(pg: Postgres, rounds: int) -> None:
    results = [[measure(pg, tables) for tables in SIZES] for _ in range(rounds)]
    few, many = ([median(step) for step in zip(*samples)] for samples in zip(*results))
    print(f"| | {SIZES[0]} tables, ms | {SIZES[1]} tables, ms | Ratio |\n|---|---|---|---|")
    for name, small, large in zip(STEPS, few, many):
        print(f"| {name} | {small * 1000:,.0f} | {large * 1000:,.0f} | {large / small:.1f} |", flush=True)
    pg.execute(RESET)
    tenants.run(pg)
    pg.execute(RESET)
