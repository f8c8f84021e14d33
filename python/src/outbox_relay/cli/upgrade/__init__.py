"""`outbox-relay upgrade`. A database that fails does not stop the others, and the command can be repeated."""

from argparse import Namespace

from outbox_relay.admin.session import VERSIONS, Connection, Row, has_sql_edition
from outbox_relay.cli.database import NOT_INSTALLED, UPDATE_SQL_EDITION, Server, limited_lock_waits, query, transaction
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import print_json, print_table, warn
from outbox_relay.cli.upgrade import checks, script

# The limit -2 marks what an interrupted DROP DATABASE has left.
DATABASES = """
    SELECT datname, datallowconn FROM pg_database
     WHERE CASE WHEN %(all)s THEN datname <> 'template0' AND datconnlimit <> -2 ELSE datname = current_database() END ORDER BY 1"""
ACTION_NEEDED = "action needed"


def update(connection: Connection, lock_timeout: float) -> str:
    """Returns the new version."""
    with transaction(connection), limited_lock_waits(connection, lock_timeout):
        connection.execute(script.UPDATE)
        return str(query(connection, VERSIONS)[0]["installed_version"])


def check_sql_edition(connection: Connection, result: Row, lock_timeout: float) -> str:
    if (items := checks.run_on_sql_edition(connection, lock_timeout)) is None:
        return "up to date"
    result["items"], result["sql"] = items, script.transaction([script.UPDATE_OF_SQL_EDITION], items, lock_timeout)
    return ACTION_NEEDED if items else "ready"


def upgrade(server: Server, connection: Connection, result: Row, options: Namespace) -> str:
    """Returns the outcome. What it has found stays in `result`, also if it fails."""
    with transaction(connection):
        found = query(connection, VERSIONS)
    if not found and not has_sql_edition(connection):
        return "not installed"
    if not found:
        return check_sql_edition(connection, result, options.lock_timeout) if options.check else "SQL edition"
    installed, available = found[0]["installed_version"], found[0]["default_version"]
    result["from"] = result["to"] = installed
    # --check also looks ahead, to the releases that the server does not have yet.
    due = checks.between(installed, None if options.check else available)
    if installed == available and not due:
        return "up to date"
    result["items"] = checks.run(due, server, connection, options.lock_timeout)
    if options.check or (result["items"] and not options.yes):
        result["sql"] = script.transaction([script.UPDATE], result["items"], options.lock_timeout)
        return ACTION_NEEDED if result["items"] else "ready"
    result["to"] = update(connection, options.lock_timeout)
    result["sql"] = script.transaction([], result["items"], options.lock_timeout)
    return "upgraded"


def visit(server: Server, name: str, options: Namespace) -> Row:
    result: Row = {"database": name, "result": "failed", "from": None, "to": None, "items": [], "sql": None}
    try:
        # A pooler may know the given database under another name than the server does.
        with server.connect(name if options.all else None, accepts_sql_edition=True, accepts_outdated=True) as connection:
            result["result"] = upgrade(server, connection, result, options)
    except Failure as failure:
        warn(f'cannot {"check" if options.check else "upgrade"} database "{name}"', *failure.args)
    return result


def print_results(results: list[Row], options: Namespace) -> None:
    if options.json:
        print_json(results)
        return
    # Also after --yes, because the update has removed the evidence for some of the items.
    for result in results:
        if options.check or result["items"]:
            print(script.report(result, connects=options.all))
    if not options.check:
        print_table([{column: result[column] for column in ("database", "result", "from", "to")} for result in results])


def run(options: Namespace) -> Exit:
    server = Server(options)
    with server.connect(accepts_sql_edition=True, accepts_outdated=True) as connection, transaction(connection):
        databases = query(connection, DATABASES, all=options.all)
    results = []
    for database in databases:
        if database["datallowconn"]:
            results.append(visit(server, database["datname"], options))
        else:
            warn(f'skipped database "{database["datname"]}", which allows no connections')
    print_results(results, options)
    outcomes = {result["result"] for result in results}
    if outcomes == {"not installed"}:
        raise Failure("there is nothing to upgrade", "No database has the extension." if options.all else NOT_INSTALLED)
    if "SQL edition" in outcomes:
        warn("this command updates only the extension", UPDATE_SQL_EDITION)
    if ACTION_NEEDED in outcomes and not options.check:
        warn("a database with listed items was not updated",
             "Deal with the items. Then run the printed transaction, or add --yes, which runs only the update.")
    if "failed" in outcomes or outcomes <= {"SQL edition", "not installed"}:
        return Exit.ERROR
    return Exit.ACTION_NEEDED if ACTION_NEEDED in outcomes else Exit.OK
