"""`outbox-relay status`: the console's overview."""

from argparse import Namespace

from outbox_relay.admin import advice
from outbox_relay.admin.destinations import DESTINATIONS, PROBLEMS, WORST_FIRST, with_details, with_status
from outbox_relay.admin.session import Connection, Row, has_sql_edition
from outbox_relay.cli.database import Server, may_use, query, transaction
from outbox_relay.cli.exits import Exit
from outbox_relay.cli.output import cell, print_json, print_table

CODES = {"ok": Exit.OK, "degraded": Exit.DEGRADED, "failing": Exit.FAILING}
COLUMNS = ("kind", "name", "state", "backlog", "waiting", "dead", "lost", "delivered", "detail", "last_error_at", "last_error")
SOURCE_PROBLEMS = "SELECT *, relay AS name, ARRAY[problem] AS names FROM outbox.problems() ORDER BY severity DESC, problem, detail"


def describe(problem: Row) -> Row:
    explained = advice.explain(problem) | {"problems": list(dict.fromkeys(problem["names"]))}
    return {column: explained[column] for column in ("severity", "kind", "name", "problems", "detail", "advice")}


def print_problem(problem: Row) -> None:
    subject = " ".join(filter(None, (problem["kind"], problem["name"]))) or "database"
    print(f"{cell(subject)}: {cell(problem['problems'])} ({cell(problem['severity'])})")
    for line in (problem["detail"], problem["advice"]):
        if line:
            print(f"  {cell(line)}")
    print()


def read_extension(connection: Connection) -> tuple[list[Row], list[Row]]:
    """Returns the problems and the destinations."""
    has_status_function = may_use(connection, "destination_status")

    def read(sql: str) -> list[Row]:
        return with_details(connection, query(connection, with_status(sql, has_status_function)))

    return ([describe(row) for row in read(PROBLEMS)],
            [{column: row[column] for column in COLUMNS} for row in read(f"SELECT * FROM ({DESTINATIONS}) AS d {WORST_FIRST}")])


def read_source(connection: Connection) -> tuple[list[Row], list[Row]]:
    """The SQL edition has no destinations."""
    return [describe(row) | {"kind": None} | ({"advice": text} if (text := advice.AT_SOURCE.get(row["problem"])) else {})
            for row in query(connection, SOURCE_PROBLEMS)], []


def run(options: Namespace) -> Exit:
    with Server(options).connect(accepts_sql_edition=True) as connection, transaction(connection):
        is_source = has_sql_edition(connection)
        problems, destinations = read_source(connection) if is_source else read_extension(connection)
    status = problems[0]["severity"] if problems else "ok"
    if options.json:
        print_json({"status": status, "problems": problems, "destinations": destinations})
    else:
        print(f"Status: {cell(status)}\n")
        for problem in problems:
            print_problem(problem)
        print_table(destinations)
        if is_source:
            print("This database has the SQL edition. To see the destinations, run this command on the second server.")
        if any(row["kind"] == "webhook" and row["state"] in ("failing", "disabled") for row in destinations):
            print("\nOnce a receiver is fixed, outbox-relay resume NAME retries its webhook immediately.")
    return CODES[status]
