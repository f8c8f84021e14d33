"""A backend's instructions per captured row, in this build and in the last release.

Cachegrind counts a whole process. So each figure is the difference between two sessions, of which one changes twice the rows.
"""

from cachegrind import counted_server, instructions_of
from harness import releases
from harness.postgres import Postgres

BULK, SINGLE = 5000, 300
STATEMENTS = {"Insert": "INSERT INTO item SELECT id, 0, repeat('x', 400) FROM generate_series(%s::int, %s::int) AS id",
              "Update": "UPDATE item SET version = 1 WHERE id BETWEEN %s::int AND %s::int",
              "Delete": "DELETE FROM item WHERE id BETWEEN %s::int AND %s::int"}
RULES = {"default": "{}", "coalesce": '{"coalesce": true}'}


def count(pg: Postgres, statement: str, first: int, transactions: int, rows: int) -> int:
    with pg.connect() as session:
        pid = session.info.backend_pid
        session.execute("SET enable_seqscan = off; SET enable_bitmapscan = off; SET plan_cache_mode = force_generic_plan")
        for start in range(first, first + transactions * rows, rows):
            assert session.execute(statement, (start, start + rows - 1), prepare=True).rowcount == rows
    return instructions_of(pg, pid)


def measure(pg: Postgres) -> dict[str, float]:
    pg.execute("CREATE EXTENSION outbox_relay")
    figures = {}
    for rule_name, rule in RULES.items():
        for size, transactions, rows in (("in bulk", 1, BULK), ("single row", SINGLE, 1)):
            pg.execute("CREATE TABLE item (id int PRIMARY KEY, version int, body text)")
            pg.execute("SELECT outbox.track('item', %s)", (rule,))
            total = transactions * rows
            for operation, statement in STATEMENTS.items():
                once = count(pg, statement, 0, transactions, rows)
                twice = count(pg, statement, total, 2 * transactions, rows)
                figures[f"{operation}, {size} | {rule_name}"] = (twice - once) / total
            pg.execute("DROP TABLE item")
    return figures


def run(model: Postgres) -> None:
    release = list(releases.RELEASES)[-1]
    results = []
    for version, programs in ((release, releases.programs(release)), (releases.CURRENT, model.bin)):
        with counted_server(model.directory.parent / f"capture-instructions-{version}", programs,
                            model.settings | {"outbox_relay.databases": "none"}) as pg:
            results.append(measure(pg))
    released, current = results
    print(f"| Statement | Rule | Instructions per row | Ratio to {release} |\n|---|---|---:|---:|")
    for name, figure in current.items():
        print(f"| {name} | {figure:,.0f} | {figure / released[name]:.3f} |", flush=True)
