"""`config apply --remember`: drops the entries that were removed from a file, and leaves those that it has never had."""

import json
from pathlib import Path
from typing import Any

from outbox_relay.admin.session import Connection, Row
from outbox_relay.cli.database import query
from outbox_relay.cli.exits import Failure

# A section that the file no longer has counts as empty. The name of a pull may have been written with its schema.
DROP_REMOVED = """
    SELECT section, nullif(name, '') AS name, 'dropped' AS action, NULL AS changed
      FROM (SELECT * FROM outbox.config_differences('{"relays": {}, "webhooks": {}, "inboxes": {}, "pulls": {}, "schemas": {},
                                                      "archive": null}' || %(config)s::jsonb, prune => true)
             WHERE new IS NULL AND %(names)s::jsonb -> section ?| ARRAY[name, CASE section WHEN 'pulls' THEN 'public.' || name END]
            OFFSET 0) AS removed,
           outbox.apply_config_entry(section, name, old, new)"""


def drop_removed(connection: Connection, config: str, path: str) -> list[Row]:
    try:
        names = json.loads(Path(path).read_bytes())
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as error:
        raise Failure(f"cannot read {path}: {error}", "Delete that file. Nothing is dropped then.") from None
    return query(connection, DROP_REMOVED, config=config, names=json.dumps(names))


def save(content: Any, path: str) -> None:
    """Call it after the commit. A file that was refused must not claim the name of a destination that was made with SQL."""
    names = {section: [""] if section == "archive" else list(entries) for section, entries in content.items() if entries}
    new = Path(f"{path}.new")
    try:
        new.write_text(json.dumps(names), encoding="utf-8")
        new.replace(path)
    except OSError as error:
        raise Failure(f"the file was applied, but {path} cannot be written: {error.strerror}") from None
