"""`outbox-relay status`: the console's overview."""

from argparse import Namespace

from outbox_relay.admin import advice, pulls
from outbox_relay.admin.destinations import DESTINATIONS, PROBLEMS, WORST_FIRST, with_details, with_status
from outbox_relay.admin.session import Connection, Row, has_sql_edition, version_mismatch
from outbox_relay.cli.database import Server, may_use, query, transaction
from outbox_relay.cli.exits import Exit
from outbox_relay.cli.output import cell, print_json, print_table

CODES = {"ok": Exit.OK, "degraded": Exit.DEGRADED, "failing": Exit.FAILING}
COLUMNS = ("kind", "name", "state", "backlog", "waiting", "lag", "dead", "lost", "delivered", "detail", "last_error_at",
           "last_error")
SOURCE_PROBLEMS = "SELECT *, relay AS name, ARRAY[problem] AS names FROM outbox.problems() ORDER BY severity DESC, problem, detail"
# These are the requests that have caused the webhooks' last errors. The server keeps only the first 256 bytes of a response.
RESPONSES = """
    SELECT DISTINCT ON (name) name, nullif(response, '') AS response FROM outbox.webhook_attempts
     WHERE error IS NOT NULL ORDER BY name, finished_at DESC"""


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


def describe_destination(row: Row, pulled: dict[str, Row], responses: dict[str, str | None]) -> Row:
    pull = pulled.get(row["name"]) if row["kind"] == "pull" else None
    return {column: row.get(column) for column in COLUMNS} | {
        "lag": pull and pull["lag"],
        "response": responses.get(row["name"]) if row["kind"] == "webhook" else None,
        "source": pull and {column: pull[column] for column in pulls.SOURCE_LABELS}}


def read_extension(connection: Connection) -> tuple[list[Row], list[Row], list[str]]:
    """Returns the problems, the destinations, and notes on where to find what they lack."""
    if mismatch := version_mismatch(connection):
        return [{"severity": "failing", "kind": None, "name": None, "problems": ["versions differ"], "detail": mismatch[0],
                 "advice": mismatch[1]}], [], []

    def read(sql: str) -> list[Row]:
        return with_details(connection, query(connection, with_status(sql)))

    problems = [describe(row) for row in read(PROBLEMS)]
    rows = read(f"SELECT * FROM ({DESTINATIONS}) AS d {WORST_FIRST}")
    pulled = pulls.read(connection) if may_use(connection, "pull_stats") else {}
    notes = [f"The backlog of the pull {name} is at its source ({pull['location']}). {pull['backlog_advice']}"
             for name, pull in pulled.items()]
    responses = {}
    if any(row["kind"] == "webhook" and row["last_error"] for row in rows):
        if may_use(connection, "webhook_attempts"):
            responses = {row["name"]: row["response"] for row in query(connection, RESPONSES)}
        else:
            notes.append("To see the receivers' responses, use a role with SELECT on outbox.webhook_attempts, such as an operator.")
    return problems, [describe_destination(row, pulled, responses) for row in rows], notes


def read_source(connection: Connection) -> tuple[list[Row], list[Row], list[str]]:
    """The SQL edition has no destinations."""
    return [describe(row) | {"kind": None} | ({"advice": text} if (text := advice.AT_SOURCE.get(row["problem"])) else {})
            for row in query(connection, SOURCE_PROBLEMS)], [], []


def run(options: Namespace) -> Exit:
    with Server(options).connect(accepts_sql_edition=True, accepts_outdated=True) as connection, transaction(connection):
        is_source = has_sql_edition(connection)
        problems, destinations, notes = read_source(connection) if is_source else read_extension(connection)
    status = problems[0]["severity"] if problems else "ok"
    if options.json:
        print_json({"status": status, "problems": problems, "destinations": destinations})
    else:
        print(f"Status: {cell(status)}\n")
        for problem in problems:
            print_problem(problem)
        print_table([row | {"source": None} for row in destinations])     # the notes name the sources
        for note in notes:
            print(f"\n{cell(note)}")
        if is_source:
            print("This database has the SQL edition. To see the destinations, run this command on the second server.")
        if any(row["kind"] == "webhook" and row["state"] in ("failing", "disabled") for row in destinations):
            print("\nOnce a receiver is fixed, outbox-relay resume NAME retries its webhook immediately.")
    return CODES[status]
