"""What to do about each problem of outbox.problems(). docs/how-to/troubleshooting.md has the long form."""

from outbox_relay.admin.session import Row

# By what the problem concerns: a kind of destination, another page, or neither.
ADVICE: dict[str | None, dict[str, str]] = {
    "relay": {
        "broker away": "Check the broker, its address, the login and that user's permissions. The relay reconnects automatically.",
        "no broker": "Set outbox_relay.amqp_url and reload the server. Dropping the relay instead discards its events.",
        "broker blocks": "Clear the broker's memory or disk alarm, or check the topic's leaders. The relay then continues.",
        "consumers behind": "Fix the consumers of the watched queue, or raise max_depth.",
        "held": "Fix the error, or what it waits for: a full queue, a synchronous standby or a pull. The relay then continues.",
        "exchange shared": "Give this relay the option exchange. If both databases should share the exchange, name it in each.",
        "no lease": "Wait for three heartbeats. If another server holds the lease, stop that copy of this database.",
        "sender failed": "Nothing is lost. If this lasts, reinstall the extension, and update the client library.",
        "lane fails": "Read the server log. To start the lane again now, pause and resume the relay.",
        "no worker": "Read the server log, and check outbox_relay.databases and outbox_relay.max_lanes.",
        "no consumer": "Start the program that calls outbox.receive(). Dropping the relay instead discards its events.",
        "behind": "If the backlog is not falling, raise max_rate, or add batches or lanes.",
        "parked events": "Fix the error of the failing events and retry, or skip them. If nobody needs this relay, "
                         "outbox.force_drop_relay() discards its events.",
        "dead events": "Fix the cause, and resend the dead letters.",
        "dead letters in broker": "Fix the queue's consumer. Then move the messages back in RabbitMQ. A purge loses them.",
        "broker may lose events": "Change the broker's settings as the detail says.",
        "paused": "Resume the relay, unless this database is a copy that must not publish.",
        "handler unavailable": "Restore the function, the role or its grant. The relay continues within 30 seconds.",
        "events soon lost": "Restore delivery now, or raise max_retained. Beyond it, events are discarded.",
        "events lost": "Restore delivery, backfill the tables, and then acknowledge the loss.",
        "queue not watched": "Correct the name in watch_queues, declare the queue, or grant the broker user a permission on it.",
    },
    "inbox": {
        "inbox stalled": "Fix the cause: the handler's error, the broker or its login, a missing queue, or another consumer.",
        "inbox behind": "Make the handler faster, or split the queue among several inboxes.",
        "inbox failures": "Fix the handler. Then retry the failing events, and resend the dead letters.",
        "inbox dead letters in broker": "Move the messages back to the inbox's queue in RabbitMQ. A purge loses them.",
        "inbox paused": "Resume the inbox, unless this database is a copy that must not consume.",
    },
    "pull": {
        "pull stalled": "Unless that names a remedy, check the source and its locks. The rows wait there, and the pull retries.",
        "pull incomplete": "Give the pull's user a policy that shows all rows, or add the new status to pending_status.",
        "source soon deletes": "Repair or resume the destination with the oldest pending event, or raise the pull's keep_for.",
        "source went back": "Empty and backfill the copies of your tables, and then make that call.",
        "awaiting source": "Stop this server if another one has replaced it. Otherwise repair the pull's connection.",
        "handlers missed events": "Repair what the handlers write, for example with a backfill, and then make that call.",
        "source capture": "Run outbox-relay status at the source, and repair its triggers or rules there.",
        "pull failures": "Insert a corrected row at the source for each dead letter, and only then discard it.",
        "pull paused": "Resume the pull, unless this database is a copy.",
    },
    "webhook": {
        "webhook needs tenant": 'Set its option workspace_id or project_id, or "critical": true if it may see all tenants.',
        "webhook failures": "Fix the receiver. Then resume the webhook if it is disabled, and resend its dead letters.",
        "webhook behind": "Resume it, fix the receiver, or skip an event that blocks others. If it is slow, raise max_in_flight.",
        "webhook backlog high": "Resume it if it is paused, or fix the receiver. After a bulk write, this ends by itself.",
        "webhook events soon lost": "Fix the receiver and resume now, or raise max_retained. Beyond it, events are dropped.",
        "webhooks restored": "Resume the webhooks if this database replaces the original. Drop them in a test copy.",
        "webhook deletes nothing": "Every DELETE of a route has got status 404. Check its path in the option requests.",
        "webhook overflow": "Events are lost. Fix the receiver, replay or backfill them, and then acknowledge the loss.",
    },
    "jobs": {
        "node unavailable": "Check that this Citus worker is running, and that the coordinator can connect to it.",
        "node differs": "Drain any destination that only the workers have, or its events are lost. Then call "
                        "outbox.distribute_config() on the coordinator. If a shard is named, repair its rule instead.",
        "scheduled events late": "End the transaction that has changed them, or resume the relays, as the detail says.",
        "job failed": "Fix the cause and start the job again. If you no longer need it, outbox.cancel_job() dismisses the failure.",
    },
    "tables": {
        "capture failures": "Fix the rule or the data, and call outbox.reconcile() for the table.",
        "capture disabled": "Enable or restore the triggers, and call outbox.reconcile() for the changes that were missed.",
        "rule needs review": "Check the rule in outbox.rules at the source, and set it again with outbox.track().",
        "rule lost": "Pass the table's whole rule to outbox.track() at the source again, before the table is altered.",
        "subscription not captured": "Call outbox.capture_replicated(), unless a migration is under way.",
        "table not replicated": "Add the table to the publication, and refresh the subscription.",
    },
    None: {
        "no keeper": "Read the server log, and check outbox_relay.databases and outbox_relay.max_lanes.",
        "restored from a backup": "Call outbox.resume_restored() if this server replaces the original, but not in a test copy.",
        "no puller": "Start the second server, or resume its pull. If it is lost, a new one will deliver the kept events.",
        "old kept events": "On the second server, check the pull's keep_for, the paused destinations and the dead letters.",
        "role needed": "Set the option role again, as the detail says. The events wait until then.",
        "setting ignored": "Give the setting a unit, as in 60GB or 7d, or set it to 0. Then reload the server.",
        "no worker slot": "Raise max_worker_processes, and restart the server.",
        "certificate expires": "Have a new client certificate issued. Give it to the webhook, or replace the broker's files.",
        "disk full": "Add disk space. A shorter outbox_relay.retention frees delivered events.",
        "log full": "Resolve the cause in the column kept_by of outbox.slices.",
        "archive fails": "Fix the error in outbox.stat_archive, or start the archive of a restored database. "
                         "The log grows meanwhile.",
        "subscription stalled": "Fix the cause that the detail names. The source's WAL grows meanwhile.",
        "subscription mismatch": "Make the publication, the tables and the subscription's options agree.",
        "subscription disabled": "Fix its error, if it has one, and enable the subscription.",
    },
}
# The SQL edition shares these names with the extension, but needs other steps.
AT_SOURCE = {
    "pull stalled": "Start the second server, or run outbox-relay status there. The events wait here until it pulls them.",
    "capture disabled": "Enable the triggers, or pass the whole rule to outbox.track() again. Then backfill the table.",
}
DESTINATION_KINDS = ("relay", "inbox", "pull", "webhook")
FOR_WEBHOOK_STATE = {
    "disabled": "It is disabled, because the receiver answered 410 or kept failing. Its events wait. Fix the receiver and resume.",
    "failing": "Its requests fail, and are retried automatically. Fix the receiver and retry, or skip an event that it rejects.",
    "holding": 'It waits at an event with a tenant. Set its option workspace_id or project_id, or "critical": true for all.',
    "paused": "It is paused, and its events wait until you resume it.",
}


def for_webhook(webhook: Row) -> str | None:
    for_dead_letters = "It has dead letters. Fix their cause and resend them, or discard them."
    return FOR_WEBHOOK_STATE.get(webhook["state"], for_dead_letters if webhook["dead"] else None)


def explain(problem: Row) -> Row:
    """Adds `advice` and `subject`, and the `kind` of the destination if the problem has one."""
    subject, text = next(((subject, texts[problem["problem"]]) for subject, texts in ADVICE.items() if problem["problem"] in texts),
                         (None, "See the page Troubleshooting of the manual."))
    if problem["problem"] in ("webhook failures", "webhook behind"):
        text = FOR_WEBHOOK_STATE.get(problem.get("state", ""), text)
    return problem | {"advice": text, "subject": subject, "kind": subject if subject in DESTINATION_KINDS else None}
