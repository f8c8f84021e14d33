"""The released versions, which come from the git history, and the one in development."""

import json
import os
import re
import subprocess
from contextlib import contextmanager
from functools import cache
from itertools import pairwise
from pathlib import Path
from unittest import SkipTest

from harness import build

CURRENT = re.search(r"default_version = '(.+)'", (build.SOURCE / "outbox_relay.control").read_text(encoding="ascii")).group(1)

# The commit of each release.
RELEASES = {"1.0": "ad197a5", "1.1": "1470dd7", "1.2": "0e0fee0", "1.3": "3c25d48", "1.4": "7bddcb2a", "1.5": "d6b5f0b3",
            "1.6": "8bc8a7d7"}
LATEST = list(RELEASES)[-1]

C_SYMBOL = re.compile(r"(?<='MODULE_PATHNAME', ')\w+")


def installed(pg):
    return pg.value("SELECT extversion FROM pg_extension WHERE extname = 'outbox_relay'")


def update(pg):
    assert installed(pg) in RELEASES
    pg.execute("ALTER EXTENSION outbox_relay UPDATE")
    assert installed(pg) == CURRENT


def git(*arguments):
    result = subprocess.run(["git", *arguments], cwd=build.SOURCE, capture_output=True, check=False)
    assert result.returncode == 0, f"this test needs a clone with the whole git history: {result.stderr.decode()}"
    return result.stdout


def file_of(version, path):
    return git("show", f"{RELEASES[version]}:{path}").decode()


@cache
def script_of(version):
    """What CREATE EXTENSION ran in that release. Release 1.6 has the frozen scripts of all that came before it."""
    if version < "1.6":
        steps = [f"{old}--{new}" for old, new in pairwise(RELEASES) if new <= version]
        return "".join(file_of("1.6", f"sql/released/outbox_relay--{step}.sql") for step in ["1.0", *steps])
    paths = [path for folder in ("sql/extension/tables/", "sql/extension/", "sql/extension/install/", "sql/extension/setup/")
             for path in git("ls-tree", "--name-only", RELEASES[version], folder).decode().split() if path.endswith(".sql")]
    return git("show", *(f"{RELEASES[version]}:{path}" for path in paths)).decode()


@cache
def symbols_of_today():
    return {symbol for path in build.SOURCE.glob("sql/extension/*.sql")
            for symbol in C_SYMBOL.findall(path.read_text(encoding="utf-8"))}


def install_catalog(pg, version, dbname="postgres", owner="postgres"):
    """Gives the database the catalog of a release under today's library, as after the restart of an upgrade.

    The server refuses to create a function whose C symbol is gone. Such a function gets its symbol after the script.
    """
    def stand_in(symbol):
        if symbol.group() in symbols_of_today():
            return symbol.group()
        return f"outbox_flush' SET outbox_test.symbol = '{symbol.group()}"

    script = C_SYMBOL.sub(stand_in, script_of(version))
    script = re.sub(r"SELECT outbox\.(check_preload|start_keeper)\(\);", "", script)
    path = Path(build.ask(pg.bin / "pg_config", "sharedir"), "extension", f"outbox_relay--{version}.sql")
    draft = path.with_suffix(f".{os.getpid()}")       # another test may be reading the file
    draft.write_text(script, encoding="utf-8")
    draft.replace(path)
    with pg.connect(dbname, owner) as session, session.transaction():
        session.execute(f"CREATE EXTENSION outbox_relay VERSION '{version}'")
        session.execute("""
            UPDATE pg_proc AS p SET prosrc = split_part(setting, '=', 2),
                                    proconfig = nullif(array_remove(p.proconfig, setting), '{}')
              FROM pg_proc AS same, unnest(same.proconfig) AS setting
             WHERE same.oid = p.oid AND starts_with(setting, 'outbox_test.symbol=')""")
    return pg


@contextmanager
def as_released(pg, dbname="postgres"):
    """A transaction in which today's library takes a released catalog for its own, so that a test can fill it.

    That works for the functions whose C symbols and tables have not changed since. programs() has the real build.
    """
    set_version = "UPDATE pg_extension SET extversion = %s WHERE extname = 'outbox_relay'"
    with pg.connect(dbname) as session, session.transaction():
        [(version,)] = session.execute("SELECT extversion FROM pg_extension WHERE extname = 'outbox_relay'")
        session.execute((build.SOURCE / "sql/edition/25_secrets.sql").read_text(encoding="utf-8"))     # for each new rule
        session.execute("CREATE TABLE outbox.trusted_owner (function text, owner text)")       # for each new handler
        session.execute("ALTER TABLE outbox.progress ADD ahead_id bigint")       # for each new relay
        session.execute(set_version, (CURRENT,))
        yield session
        session.execute(set_version, (version,))
    pg.execute("DROP FUNCTION outbox.secret_columns; DROP TABLE outbox.trusted_owner", dbname=dbname)
    # A dropped column would show in a comparison of catalogs.
    pg.execute("""WITH gone AS (DELETE FROM pg_attribute WHERE attname = 'ahead_id' RETURNING attrelid)
                  UPDATE pg_class SET relnatts = relnatts - 1 WHERE oid IN (TABLE gone)""", dbname=dbname)


def track_manually(session, table, rule):
    """Today's outbox.track() needs today's tables. The role keeps the event triggers of 1.0 from running."""
    session.execute("SET LOCAL session_replication_role = replica")
    for name, events, level in [("!outbox_capture", "INSERT OR UPDATE OR DELETE", "ROW"),
                                ("!outbox_capture_truncate", "TRUNCATE", "STATEMENT")]:
        session.execute(f"""CREATE TRIGGER "{name}" AFTER {events} ON {table}
                            FOR EACH {level} EXECUTE FUNCTION outbox.capture('{json.dumps(rule)}')""")


def source(version):
    """Where programs() has unpacked the release."""
    return build.directory() / RELEASES[version]


def programs(version):
    """Builds a release from the git history, and returns the directory of a server that has it.

    OUTBOX_RELEASES may list the releases to build. A test that needs another one is then skipped.
    """
    if version not in os.environ.get("OUTBOX_RELEASES", version).split():
        raise SkipTest(f"OUTBOX_RELEASES does not list {version}")
    with build.locked(build.directory()):
        source(version).mkdir(exist_ok=True)
        subprocess.run(["tar", "-x", "-C", source(version)], input=git("archive", RELEASES[version]), check=True)
        # It builds faster without debug information. Before 1.4, only this variable adds options for the compiler.
        return build.build("WERROR=-g0", source=source(version)).parent
