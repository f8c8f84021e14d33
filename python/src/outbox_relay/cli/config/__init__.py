"""`outbox-relay config export`, `plan` and `apply`. The server checks and compares the entries."""

import json
from argparse import Namespace

from outbox_relay.admin.session import Row
from outbox_relay.cli.config import files, remembered, yaml_format
from outbox_relay.cli.config.document import Document, Mistake, escape_variables
from outbox_relay.cli.database import Server, limited_lock_waits, query, transaction
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.json_text import Verbatim, to_json
from outbox_relay.cli.output import print_json, print_rows, warn

# The server would log the document as a parameter, and parts of it in an error. Only a superuser may prevent that.
KEEP_OUT_OF_LOG = """
    SELECT set_config('log_min_messages', 'log', true), set_config('log_parameter_max_length', '0', true),
           set_config('log_parameter_max_length_on_error', '0', true), set_config('auto_explain.log_min_duration', '-1', true)
     WHERE current_setting('is_superuser')::boolean"""
APPLY = "SELECT * FROM outbox.apply_config(%(config)s::jsonb, %(dry_run)s, %(prune)s)"
# What apply_config() leaves different from the file: credentials that an entry lacks, and a pause of an existing destination.
KEPT = """
    SELECT section, name, key
      FROM jsonb_each(outbox.export_config(true) - 'schemas' - 'archive') AS s (section, entries),
           jsonb_each(entries) AS e (name, stored), jsonb_extract_path(%(config)s::jsonb, section, name) AS wanted,
           unnest('{headers, auth, paused}'::text[]) AS key
     WHERE CASE key WHEN 'paused' THEN wanted ->> key <> 'false' AND NOT stored ? key
                    ELSE section = 'webhooks' AND stored -> key NOT IN ('null', '{}') AND NOT wanted ? key END"""


def export(options: Namespace) -> Exit:
    with Server(options).connect() as connection, transaction(connection):
        (row,) = query(connection, "SELECT outbox.export_config(%(secrets)s)::text AS config", secrets=options.secrets)
    stored = json.loads(row["config"], parse_int=Verbatim, parse_float=Verbatim)
    config = escape_variables(stored)
    if options.json:
        print_json(config)
    else:
        print(yaml_format.dump(config), end="")
    if stored["webhooks"] and not options.secrets:
        warn("the webhooks' URLs and secrets are left out", "To apply the file to another database, add them, or use --secrets.")
    if "pulls" in stored:
        warn("the file has pulls, so every server that gets it will pull their sources",
             'For a shard or a copy, remove the section "pulls".',
             *([] if options.secrets else ["To replace this server, add their passwords, or use --secrets."]))
    return Exit.OK


def warn_of_kept(kept: list[Row], changes: list[Row]) -> None:
    to_be_paused = {(change["section"], change["name"]) for change in changes if change["action"] == "paused"}
    for section, name, key in (row.values() for row in kept):
        if key != "paused":
            warn(f'{section}.{name} keeps its stored "{key}", which the file lacks', f"To remove it, write {key}: null.")
        elif (section, name) not in to_be_paused:
            warn(f'{section}.{name} exists, so "paused" has no effect', "Use outbox-relay pause.")


def apply(options: Namespace, dry_run: bool) -> Exit:
    try:
        document = Document(files.load(options.file))
    except Mistake as mistake:
        message, *hints = mistake.args
        raise Failure(f"{'standard input' if options.file == '-' else options.file}: {message}", *hints) from None
    with Server(options).connect(redact=document.redact) as connection, transaction(connection):
        if not query(connection, KEEP_OUT_OF_LOG):
            raise Failure("only a superuser can plan or apply a configuration", "Choose another role with -U or PGUSER.")
        config = to_json(document.content)
        with limited_lock_waits(connection, options.lock_timeout):
            changes = query(connection, APPLY, config=config, dry_run=dry_run, prune=options.prune)
            if options.remember:
                changes += remembered.drop_removed(connection, config, options.remember, changes)
        kept = query(connection, KEPT, config=config)
    if options.remember:
        remembered.save(document.content, options.remember)
    print_rows(changes, options.json)
    warn_of_kept(kept, changes)
    if not changes:
        warn("no changes")
    elif dry_run:
        warn("this is a plan, so nothing was changed")
    return Exit.DIFFERENT if changes and dry_run and options.exit_code else Exit.OK


def run(options: Namespace) -> Exit:
    return export(options) if options.step == "export" else apply(options, dry_run=options.step == "plan")
