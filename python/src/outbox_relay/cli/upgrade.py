"""`outbox-relay upgrade`. A database that fails does not stop the others, and the command can be repeated."""

from argparse import Namespace

from psycopg import errors

from outbox_relay.admin.session import Connection, Row, has_sql_edition
from outbox_relay.cli.database import NOT_INSTALLED, UPDATE_SQL_EDITION, VERSIONS, Server, limited_lock_waits, query, transaction
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import print_rows, warn

# The limit -2 marks what an interrupted DROP DATABASE has left.
DATABASES = """
    SELECT datname, datallowconn FROM pg_database
     WHERE CASE WHEN %(all)s THEN datname <> 'template0' AND datconnlimit <> -2 ELSE datname = current_database() END ORDER BY 1"""


def update(connection: Connection, target: str, lock_timeout: float) -> str:
    """Returns the new version."""
    try:
        with transaction(connection), limited_lock_waits(connection, lock_timeout):
            connection.execute(f"ALTER EXTENSION outbox_relay UPDATE {target}")
            return str(query(connection, VERSIONS)[0]["installed_version"])
    except errors.UndefinedFunction as error:
        raise Failure(str(error.diag.message_primary), "Restart PostgreSQL, so that it loads the new library.") from None


def upgrade(server: Server, name: str, options: Namespace) -> Row:
    result: Row = {"database": name, "result": "not installed", "from": None, "to": None}
    try:
        # A pooler may know the given database under another name than the server does.
        with server.connect(name if options.all else None, accepts_sql_edition=True) as connection:
            with transaction(connection):
                found = query(connection, VERSIONS)
            if not found:
                return result | {"result": "SQL edition"} if has_sql_edition(connection) else result
            result["from"] = result["to"] = found[0]["installed_version"]
            # In a single update, writers would be blocked while the step to 1.3 waits for a VACUUM.
            if result["from"] in ("1.0", "1.1"):
                result["to"] = update(connection, "TO '1.2'", options.lock_timeout)
            if result["to"] != found[0]["default_version"]:
                result["to"] = update(connection, "", options.lock_timeout)
    except Failure as failure:
        warn(f'cannot upgrade database "{name}"', *failure.args)
        return result | {"result": "failed"}
    return result | {"result": "up to date" if result["from"] == result["to"] else "upgraded"}


def run(options: Namespace) -> Exit:
    server = Server(options)
    with server.connect(accepts_sql_edition=True) as connection, transaction(connection):
        databases = query(connection, DATABASES, all=options.all)
    results = []
    for database in databases:
        if database["datallowconn"]:
            results.append(upgrade(server, database["datname"], options))
        else:
            warn(f'skipped database "{database["datname"]}", which allows no connections')
    print_rows(results, options.json)
    outcomes = {result["result"] for result in results}
    if outcomes == {"not installed"}:
        raise Failure("there is nothing to upgrade", "No database has the extension." if options.all else NOT_INSTALLED)
    if "SQL edition" in outcomes:
        warn("this command updates only the extension", UPDATE_SQL_EDITION)
    return Exit.ERROR if "failed" in outcomes or outcomes <= {"SQL edition", "not installed"} else Exit.OK
