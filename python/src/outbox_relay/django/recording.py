"""Shows each migration to the SQL edition, which has no event triggers.

Otherwise it would see a table only at its next write. A database that runs many migrations at once would then miss a name
that a hidden column had in between, and publish a later column of that name, which production hides.
"""

from collections.abc import Sequence

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.migrations import Migration
from django.db.migrations.operations.base import Operation
from django.db.migrations.state import ProjectState

from outbox_relay.django import driver

# Any role that may create a schema can give it this name. A superuser counts as a member of that role, and must not run its code.
_MAY_CALL = """\
SELECT 1 FROM pg_namespace
 WHERE CASE WHEN nspname <> 'outbox' OR NOT pg_has_role(nspowner, 'USAGE') THEN false
            WHEN current_setting('is_superuser')::boolean AND pg_get_userbyid(nspowner) <> current_user THEN false
            ELSE to_regprocedure(%s) IS NOT NULL END"""


def call_sql_edition(connection: BaseDatabaseWrapper, function: str) -> None:
    """Does nothing if the database lacks the function, as with the extension, or for another role than the installer."""
    connection.ensure_connection()
    if driver.run(connection, _MAY_CALL, [f"outbox.{function}()"]):
        driver.run(connection, f"SELECT outbox.{function}()")


class _RecordMigration(Operation):
    def state_forwards(self, app_label: str, state: ProjectState) -> None:
        """Rules are not part of the model state."""

    def database_forwards(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, from_state: ProjectState,
                          to_state: ProjectState) -> None:
        call_sql_edition(schema_editor.connection, "record_migration")

    database_backwards = database_forwards


def add_to_plan(using: str, plan: Sequence[tuple[Migration, bool]] | None = None, **_: object) -> None:
    """Django has no signal after each migration, so this adds an operation to it, as django.contrib.contenttypes does."""
    if connections[using].vendor != "postgresql":
        return
    for migration, is_backwards in plan or ():
        if not any(isinstance(operation, _RecordMigration) for operation in migration.operations):  # the signal comes once per app
            migration.operations.insert(0 if is_backwards else len(migration.operations), _RecordMigration())
