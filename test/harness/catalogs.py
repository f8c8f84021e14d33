"""Compares the catalogs of the extension in two databases."""

import re

# What differs between any two databases: OIDs, transaction IDs, the sequence's value, the key of psql's restricted mode,
# and a column's default for the rows that are older than the column.
INCIDENTAL = re.compile(r"^(--.*|\\(un)?restrict .*|SELECT pg_catalog\.setval.*"
                        r"|SELECT pg_catalog\.binary_upgrade_(set_next|set_missing|create_empty).*"
                        r"|UPDATE pg_catalog\.pg_class\nSET relfrozenxid.*\n.*|)\n", re.MULTILINE)
DUMPED_TABLES = """SELECT target::regclass::text, condition
                     FROM pg_extension, unnest(extconfig, extcondition) AS dumped (target, condition) ORDER BY 1"""
INITIAL_ROWS = """SELECT slice::text, writing FROM outbox.slice
                  UNION ALL SELECT 'installation', restored FROM outbox.installation ORDER BY 1"""


def catalog(pg):
    """For pg_upgrade, pg_dump describes the members of an extension too, with their privileges and comments."""
    statements = INCIDENTAL.sub("", pg.run_client("pg_dump", "--binary-upgrade", "--schema-only")).split(";\n")
    return {*(statement for statement in statements if "outbox" in statement), *pg.execute(DUMPED_TABLES),
            *pg.execute(INITIAL_ROWS)}


def differences(one, other):
    expected = catalog(one)
    assert sum("CREATE FUNCTION outbox." in entry for entry in expected) > 100
    return sorted(map(str, expected ^ catalog(other)))
