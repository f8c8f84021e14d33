"""What the rules of demo/plane.sql cost, against PL/pgSQL triggers that build the same events (plane.sql)."""

from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import cost
from harness import tracker
from harness.postgres import Postgres

HERE = Path(__file__).parent
ROWS, SINGLE_ROWS, TURNS = 5000, 250, 4

# Each side has a database, and all get the same rows. A statement changes the rows that {numbers} returns as i.
SIDES: dict[str, list[str]] = {"untracked": [], "plpgsql": ["classic_outbox.sql", "plane.sql"], "relay": []}
OPERATIONS = {
    "issue insert": """
        INSERT INTO issues (id, workspace_id, project_id, type_id, name, description_html, sequence_id, created_by_id,
                            created_at, updated_at)
        SELECT key(i), key(-1), key(-2), key(i % 4), 'issue ' || i, repeat('text ', 40), i, key(-3), '2025-01-01', '2025-01-01'
          FROM {numbers}""",
    "assignee insert": """
        INSERT INTO issue_assignees (workspace_id, project_id, issue_id, assignee_id, created_by_id)
        SELECT key(-1), key(-2), key(i), key(i % 50), key(-3) FROM {numbers}""",
    "issue update": "UPDATE issues SET name = md5(name) FROM {numbers} WHERE id = key(i)",
}
DIGEST = """SELECT count(*), sum(hashtext((event_type, entity_id, payload::jsonb, workspace_id, project_id, initiator_id,
                                           initiator_type)::text)) FROM {}"""


def in_bulk(statement: str, rows: range) -> str:
    return statement.format(numbers=f"generate_series({rows.start}, {rows.stop - 1}) AS i")


def in_transactions(statement: str, rows: range) -> str:
    return str(cost.one_by_one(statement.format(numbers="(SELECT) AS one") + "; COMMIT", rows))


def create(pg: Postgres, side: str) -> None:
    pg.execute(f"CREATE DATABASE {side}")
    tracker.install(pg, dbname=side)
    with pg.connect(side) as session:
        if side != "relay":
            session.execute("DROP EXTENSION outbox_relay CASCADE")
        for script in SIDES[side]:
            session.execute((HERE / script).read_text(encoding="utf-8"))
        session.execute("CREATE FUNCTION key(i int) RETURNS uuid IMMUTABLE RETURN md5(i::text)::uuid")
        session.execute("INSERT INTO issue_types (id, name, is_epic) SELECT key(i), i, i = 0 FROM generate_series(0, 3) AS i")
        for statement in OPERATIONS.values():
            session.execute(in_bulk(statement, range(ROWS)))
        session.execute("SET session_replication_role = replica")       # labels, without events
        session.execute("INSERT INTO issue_labels (issue_id, label_id)"
                        f" SELECT key(i), key(0) FROM generate_series(0, {ROWS * 8}) i")
        session.execute("VACUUM ANALYZE")


def run(pg: Postgres, rounds: int) -> None:
    for side in SIDES:
        create(pg, side)
    shapes = [("bulk", in_bulk, ROWS)] + [("single-row transactions", in_transactions, SINGLE_ROWS)] * TURNS
    taken: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    rows = range(ROWS)
    with ExitStack() as stack:
        sessions = {side: stack.enter_context(pg.connect(side)) for side in SIDES}
        for shape, wrap, count in shapes * rounds:
            rows = range(rows.stop, rows.stop + count)
            for operation, statement in OPERATIONS.items():
                for side, session in sessions.items():
                    taken[operation, shape][side].append(cost.per_row(session, wrap(statement, rows), count))
    if pg.execute(DIGEST.format("outbox.event"), dbname="relay") != pg.execute(DIGEST.format("classic_outbox"), dbname="plpgsql"):
        raise SystemExit("the two sides built different events")

    print(f"Extra backend CPU per row, commit included; medians of {rounds} alternating rounds; bulk is {ROWS:,} rows\n")
    print("| change | untracked | outbox_relay adds | PL/pgSQL adds | ratio |\n|---|---|---|---|---|")
    for (operation, shape), sides in taken.items():
        base = median(sides["untracked"])
        ours, theirs = median(sides["relay"]) - base, median(sides["plpgsql"]) - base
        print(f"| {operation}, {shape} | {base:.0f} us | {ours:.0f} us | {theirs:.0f} us | {theirs / ours:.1f} |", flush=True)
