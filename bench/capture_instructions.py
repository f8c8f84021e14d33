"""The instructions that capture adds to a backend's row, in this build and in the last release, and the WAL that it adds.

Cachegrind counts a whole process. So each figure is the difference between two sessions, of which one changes twice the rows.
"""

from cachegrind import counted_server, instructions_of
from harness import releases
from harness.postgres import Postgres

BULK, SINGLE = 5000, 300
STATEMENTS = {"Insert": "INSERT INTO item SELECT id, 0, repeat('x', 400) FROM generate_series(%s::int, %s::int) AS id",
              "Update": "UPDATE item SET version = 1 WHERE id BETWEEN %s::int AND %s::int",
              "Delete": "DELETE FROM item WHERE id BETWEEN %s::int AND %s::int"}
RULES = {"untracked": None, "default": "{}", "coalesce": '{"coalesce": true}'}
OUTBOX_TABLE = "CREATE TABLE item (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb)"
OUTBOX_ROW = """INSERT INTO item SELECT gen_random_uuid(), 'order', n, 'OrderCreated',
                       jsonb_build_object('id', n, 'note', repeat('x', 400)) FROM generate_series(%s::int, %s::int) AS n"""
TAGS = " /*action='create',controller='items',traceparent='00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01',user_id='7'*/"
WAL_ROWS = 5000
WAL_BY_RECORD = """
    SELECT "resource_manager/record_type", combined_size::float8 / %s FROM pg_get_wal_stats(%s, pg_current_wal_flush_lsn(), true)"""


def count(pg: Postgres, statement: str, first: int, transactions: int, rows: int) -> int:
    with pg.connect() as session:
        pid = session.info.backend_pid
        session.execute("SET enable_seqscan = off; SET enable_bitmapscan = off; SET plan_cache_mode = force_generic_plan")
        for start in range(first, first + transactions * rows, rows):
            assert session.execute(statement, (start, start + rows - 1), prepare=True).rowcount == rows
    return instructions_of(pg, pid)


def per_row(pg: Postgres, statement: str, transactions: int, rows: int) -> float:
    total = transactions * rows
    once = count(pg, statement, 0, transactions, rows)
    return (count(pg, statement, total, 2 * transactions, rows) - once) / total


def create_item(pg: Postgres, rule: str | None) -> None:
    pg.execute("DROP TABLE IF EXISTS item; CREATE TABLE item (id int PRIMARY KEY, version int, body text)")
    if rule:
        pg.execute("SELECT outbox.track('item', %s)", (rule,))


def measure(pg: Postgres) -> dict[str, float]:
    pg.execute("CREATE EXTENSION outbox_relay")
    totals = {}
    for size, transactions, rows in (("in bulk", 1, BULK), ("single row", SINGLE, 1)):
        for name, rule in RULES.items():
            create_item(pg, rule)
            for operation, statement in STATEMENTS.items():
                totals[f"{operation}, {size}", name] = per_row(pg, statement, transactions, rows)
        for name, capture in ("untracked", ""), ("adopted", "SELECT outbox.adopt('item')"):
            pg.execute(f"DROP TABLE item; {OUTBOX_TABLE}; {capture}")
            totals[f"Outbox table, {size}", name] = per_row(pg, OUTBOX_ROW, transactions, rows)
    return {f"{case} | {name}": total - totals[case, "untracked"] for (case, name), total in totals.items() if name != "untracked"}


def print_tags(pg: Postgres) -> None:
    pg.execute("CREATE EXTENSION outbox_relay")
    print("\n| Insert | Instructions that tags add to a row |\n|---|---:|")
    for size, transactions, rows in (("In bulk", 1, BULK), ("Single row", SINGLE, 1)):
        totals = []
        for tag in "", "user_id":
            pg.execute(f"ALTER DATABASE postgres SET outbox_relay.initiator_tag = '{tag}'")
            create_item(pg, RULES["default"])
            count(pg, STATEMENTS["Insert"], -1, 1, 1)   # the first session after DDL has extra work
            totals.append(per_row(pg, STATEMENTS["Insert"] + TAGS, transactions, rows))
        print(f"| {size} | {totals[1] - totals[0]:,.0f} |", flush=True)


def wal_by_record(pg: Postgres, rule: str | None) -> dict[str, float]:
    """Bytes per single-row insert."""
    create_item(pg, rule)
    start = pg.value("SELECT pg_current_wal_insert_lsn()")
    with pg.connect() as session:
        for number in range(WAL_ROWS):
            session.execute(STATEMENTS["Insert"], (number, number))
    return dict(pg.execute(WAL_BY_RECORD, (WAL_ROWS, start)))


def print_wal(pg: Postgres) -> None:
    pg.execute("CREATE EXTENSION pg_walinspect")
    untracked, tracked = (wal_by_record(pg, RULES[name]) for name in ("untracked", "default"))
    print("\n| WAL record | Bytes that an event adds |\n|---|---:|")
    for record, size in tracked.items():
        if (added := size - untracked.get(record, 0)) >= 0.5:
            print(f"| {record} | {added:.0f} |")
    payload, row = pg.execute("SELECT pg_column_size(payload), pg_column_size(e) FROM outbox.event AS e ORDER BY id DESC")[0]
    print(f"\nThe event's row has {row} bytes, of which {payload} are its payload.\n", flush=True)
    pg.execute("DROP TABLE item")


def run(model: Postgres) -> None:
    release = releases.LATEST
    results = []
    for version, programs in ((release, releases.programs(release)), (releases.CURRENT, model.bin)):
        with counted_server(model.directory.parent / f"capture-instructions-{version}", programs,
                            model.settings | {"outbox_relay.databases": "none"}) as pg:
            results.append(measure(pg))
    released, current = results
    print(f"| Statement | Rule | Added instructions per row | Ratio to {release} |\n|---|---|---:|---:|")
    for name, figure in current.items():
        print(f"| {name} | {figure:,.0f} | {figure / released[name]:.2f} |", flush=True)
    with counted_server(model.directory.parent / "capture-instructions-tags", model.bin,
                        model.settings | {"outbox_relay.databases": "none"}) as pg:
        print_tags(pg)
    print_wal(model)
