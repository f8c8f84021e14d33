"""`outbox-relay status`: the console's overview."""

from argparse import Namespace

from outbox_relay.admin import advice
from outbox_relay.admin.destinations import DESTINATIONS, PROBLEMS, WORST_FIRST, with_details, with_status
from outbox_relay.admin.session import Row
from outbox_relay.cli.database import Server, may_use, query, transaction
from outbox_relay.cli.exits import Exit
from outbox_relay.cli.output import cell, print_json, print_table

CODES = {"ok": Exit.OK, "degraded": Exit.DEGRADED, "failing": Exit.FAILING}
COLUMNS = ("kind", "name", "state", "backlog", "waiting", "dead", "lost", "delivered", "detail", "last_error_at", "last_error")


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


def run(options: Namespace) -> Exit:
    with Server(options).connect() as connection, transaction(connection):
        has_status_function = may_use(connection, "destination_status")

        def read(sql: str) -> list[Row]:
            return with_details(connection, query(connection, with_status(sql, has_status_function)))

        problems = [describe(row) for row in read(PROBLEMS)]
        destinations = [{column: row[column] for column in COLUMNS}
                        for row in read(f"SELECT * FROM ({DESTINATIONS}) AS d {WORST_FIRST}")]
    status = problems[0]["severity"] if problems else "ok"
    if options.json:
        print_json({"status": status, "problems": problems, "destinations": destinations})
    else:
        print(f"Status: {cell(status)}\n")
        for problem in problems:
            print_problem(problem)
        print_table(destinations)
        if any(row["kind"] == "webhook" and row["state"] in ("failing", "disabled") for row in destinations):
            print("\nOnce a receiver is fixed, outbox-relay resume NAME retries its webhook immediately.")
    return CODES[status]
