"""`config apply --remember`: drops the entries that were removed from a file, and leaves those that it has never had."""

import json
from pathlib import Path
from typing import Any

from outbox_relay.admin.session import Connection, Row
from outbox_relay.cli.database import query
from outbox_relay.cli.exits import Failure

# A section that the file no longer has counts as empty. The name of a pull may have been written with its schema.
REMOVED = """
    WITH removed AS MATERIALIZED (
        SELECT * FROM outbox.config_differences('{"relays": {}, "webhooks": {}, "inboxes": {}, "pulls": {}, "schemas": {},
                                                  "archive": null}' || %(config)s::jsonb, prune => true)
         WHERE new IS NULL AND %(names)s::jsonb -> section ?| ARRAY[name, CASE section WHEN 'pulls' THEN 'public.' || name END])"""
RENAMED = REMOVED + """
    SELECT r.section, r.name, e.name AS new_name, events
      FROM removed AS r JOIN outbox.destinations AS d ON (d.kind || 's', d.name) = (r.section, r.name)
      JOIN outbox.config_entries() AS e ON e.section = r.section AND (e.section || '.' || e.name) = ANY (%(created)s),
           LATERAL (SELECT d.backlog + d.dead + coalesce(sum(s.backlog), 0) FROM outbox.stats() AS s
                     WHERE relay = 'outbox.webhooks' AND d.kind = 'webhook') AS undelivered (events)
     WHERE events > 0
       AND CASE r.section WHEN 'webhooks' THEN secrets -> 'url' = old -> 'url' ELSE entry - 'paused' = old - 'paused' END"""
DROP = REMOVED + """
    SELECT section, nullif(name, '') AS name, 'dropped' AS action, NULL AS changed
      FROM removed, outbox.apply_config_entry(section, name, old, new)"""


def drop_removed(connection: Connection, config: str, path: str, changes: list[Row]) -> list[Row]:
    """Call it after the `changes`. A new name for the same receiver is usually a typo, and must not cost its events."""
    try:
        names = json.dumps(json.loads(Path(path).read_bytes()))
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as error:
        raise Failure(f"cannot read {path}: {error}", "Delete that file. Nothing is dropped then.") from None
    created = [f"{change['section']}.{change['name']}" for change in changes if change["action"] == "created"]
    for row in query(connection, RENAMED, config=config, names=names, created=created):
        raise Failure('{section}.{name} seems to be renamed to {new_name}, which would discard {events} events'.format(**row),
                      "Keep its name until they are delivered. To discard them, first apply the file with neither name.")
    return query(connection, DROP, config=config, names=names)


def save(content: Any, path: str) -> None:
    """Call it after the commit. A file that was refused must not claim the name of a destination that was made with SQL."""
    names = {section: [""] if section == "archive" else list(entries) for section, entries in content.items() if entries}
    new = Path(f"{path}.new")
    try:
        new.write_text(json.dumps(names), encoding="utf-8")
        new.replace(path)
    except OSError as error:
        raise Failure(f"the file was applied, but {path} cannot be written: {error.strerror}") from None
