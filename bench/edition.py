"""What the SQL edition adds to a row: instructions under a plain rule and under Plane's, and the time after an ALTER TABLE."""

import statistics
import time

import plane
from cachegrind import counted_server, instructions_of
from capture_instructions import STATEMENTS, count, create_item, per_row
from harness import releases, sql_edition, tracker
from harness.postgres import Postgres

BULK, SINGLE = 500, 200
TRACK = "SELECT outbox.track('item')"
MORE_TYPES = """ALTER TABLE item ADD doc jsonb DEFAULT '{"a": [1, 2]}', ADD tags int[] DEFAULT '{1, 2}',
                                 ADD mood mood DEFAULT 'ok'"""
CASES = {"in bulk": ("", 1, BULK), "single row": ("", SINGLE, 1),
         "single row with jsonb, an array and an enum": (MORE_TYPES, SINGLE, 1)}

ISSUES = "generate_series(%(first)s::int, %(last)s::int) AS i"
INSERT, ASSIGN, UPDATE = (statement.replace("%", "%%").format(numbers=ISSUES) for statement in plane.OPERATIONS.values())
# The statements of one transaction, the number of transactions, and the issues in each.
PLANE_CASES = {"Insert an issue": ([INSERT], 100, 1), "Assign it": ([ASSIGN], 100, 1), "Update it": ([UPDATE], 100, 1),
               "Five writes to one issue": ([INSERT, ASSIGN, UPDATE, UPDATE, UPDATE], 100, 1),
               "Bulk insert": ([INSERT], 1, BULK), "Bulk update": ([UPDATE], 1, BULK)}

WIDTHS = (30, 300)
ROWS, ROUNDS = 40, 5
WIDE_STATEMENTS = {"Insert": "INSERT INTO wide (id) SELECT generate_series(1, %s::int)",
                   "Update": "UPDATE wide SET c1 = 'new' WHERE id <= %s"}


def instructions(pg: Postgres, trigger: str) -> dict[str, float]:
    totals: dict[str, float] = {}
    for case, (columns, transactions, rows) in CASES.items():
        create_item(pg, None)
        pg.execute(f"{columns}; {trigger}")
        for statement in STATEMENTS.values():   # the first session after DDL has extra work
            count(pg, statement, 0, 1, 1)
        totals |= {f"{name}, {case}": per_row(pg, statement, transactions, rows) for name, statement in STATEMENTS.items()}
    return totals


def print_instructions(pg: Postgres) -> None:
    pg.execute("CREATE TYPE mood AS ENUM ('ok')")
    untracked = instructions(pg, "")
    editions = []
    for script in sql_edition.released_script(releases.LATEST), sql_edition.SCRIPT:
        pg.execute(f"DROP SCHEMA IF EXISTS outbox CASCADE; {script}")
        editions.append(instructions(pg, TRACK))
    released, current = editions
    print(f"\n| Statement | Added instructions | Ratio to {releases.LATEST} |\n|---|---:|---:|")
    for name, base in untracked.items():
        added = current[name] - base
        print(f"| {name} | {added:,.0f} | {added / (released[name] - base):.3f} |")


def count_issues(pg: Postgres, statements: list[str], first: int, transactions: int, rows: int) -> int:
    with pg.connect() as session:
        pid = session.info.backend_pid
        session.execute("SET enable_seqscan = off; SET enable_bitmapscan = off; SET plan_cache_mode = force_generic_plan")
        for start in range(first, first + transactions * rows, rows):
            with session.transaction():
                for statement in statements:
                    session.execute(statement, {"first": start, "last": start + rows - 1}, prepare=True)
    return instructions_of(pg, pid)


def plane_instructions(pg: Postgres, capture: str) -> dict[str, float]:
    pg.execute(f"""DROP SCHEMA IF EXISTS public, outbox CASCADE; CREATE SCHEMA public;
                   {(tracker.DEMO / "tables.sql").read_text(encoding="utf-8")}; {capture};
                   CREATE FUNCTION key(i int) RETURNS uuid IMMUTABLE RETURN md5(i::text)::uuid;
                   INSERT INTO issue_types (id, name, is_epic) SELECT key(i), i, i = 0 FROM generate_series(0, 3) AS i""")
    count_issues(pg, [INSERT], 0, 1, 1)   # the first session after DDL has extra work
    totals: dict[str, float] = {}
    first = 0
    for case, (statements, transactions, rows) in PLANE_CASES.items():
        first += 3 * BULK * (INSERT in statements)
        once = count_issues(pg, statements, first, transactions, rows)
        twice = count_issues(pg, statements, first + transactions * rows, 2 * transactions, rows)
        totals[case] = (twice - once) / (transactions * rows)
    totals["Connect, and update an issue"] = count_issues(pg, [UPDATE], 0, 1, 1)
    return totals


def print_plane_instructions(pg: Postgres) -> None:
    untracked = plane_instructions(pg, "")
    by_hand = plane_instructions(pg, "".join((plane.HERE / name).read_text(encoding="utf-8") for name in plane.SIDES["plpgsql"]))
    rules = plane_instructions(pg, sql_edition.SCRIPT + (tracker.DEMO / "plane.sql").read_text(encoding="utf-8"))
    print("\n| Plane's rules | Added instructions | Triggers by hand | Ratio |\n|---|---:|---:|---:|")
    for case, base in untracked.items():
        ours, theirs = rules[case] - base, by_hand[case] - base
        print(f"| {case} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.2f} |")


def milliseconds_per_row(pg: Postgres, dbname: str) -> list[float]:
    """The median for each statement. The first round, in which the session compiles the function, does not count."""
    times: dict[str, list[float]] = {name: [] for name in WIDE_STATEMENTS}
    with pg.connect(dbname) as writer:
        for _ in range(ROUNDS + 1):
            with writer.transaction(force_rollback=True):
                for name, statement in WIDE_STATEMENTS.items():
                    began = time.perf_counter()
                    writer.execute(statement, (ROWS,))
                    times[name].append((time.perf_counter() - began) * 1000 / ROWS)
    return [statistics.median(values[1:]) for values in times.values()]


def measure_wide(pg: Postgres, dbname: str, width: int) -> tuple[list[float], list[float]]:
    """While another session's rewrite of the trigger function is not committed, and afterwards."""
    columns = ", ".join(f"c{number} text DEFAULT 'some text'" for number in range(1, width - 1))
    pg.execute(f"""DROP TABLE IF EXISTS wide; CREATE TABLE wide (id int PRIMARY KEY, {columns}); INSERT INTO wide VALUES (1000);
                   SELECT outbox.track('wide'); ALTER TABLE wide ADD added int""", dbname=dbname)
    with pg.connect(dbname) as rewriter, rewriter.transaction():
        rewriter.execute("UPDATE wide SET added = 1")
        meanwhile = milliseconds_per_row(pg, dbname)
    return meanwhile, milliseconds_per_row(pg, dbname)


def print_times(pg: Postgres) -> None:
    for dbname, script in ("released", sql_edition.released_script(releases.LATEST)), ("current", sql_edition.SCRIPT):
        pg.execute(f"CREATE DATABASE {dbname}")
        pg.execute(script, dbname=dbname)
    print(f"| Columns | Statement | Ordinary row, ms | During the rewrite, ms | The same in {releases.LATEST}, ms |")
    print("|---:|---|---:|---:|---:|")
    for width in WIDTHS:
        released, _ = measure_wide(pg, "released", width)
        meanwhile, ordinary = measure_wide(pg, "current", width)
        for name, *figures in zip(WIDE_STATEMENTS, ordinary, meanwhile, released):
            print(f"| {width} | {name} |", *(f"{figure:.2f} |" for figure in figures), flush=True)


def run(model: Postgres) -> None:
    print_times(model)
    with counted_server(model.directory.parent / "edition-instructions", model.bin,
                        {"shared_preload_libraries": "", "autovacuum": "off"}) as pg:
        print_instructions(pg)
        print_plane_instructions(pg)
