"""Starts backfills and replays, and waits for them."""

import json

from harness.waiting import wait_until


def backfill(pg, table, **options):
    return pg.value("SELECT outbox.backfill(%s, %s)", (table, json.dumps(options)))


def replay(pg, relay, start="beginning", **options):
    return pg.value("SELECT outbox.replay(%s, %s)", (relay, json.dumps({"from": start} | options)))


def show(pg, job, expression):
    return pg.value(f"SELECT {expression} FROM outbox.jobs WHERE job_id = %s", (job,))


def wait(pg, job, condition="state = 'done'", timeout=120):
    wait_until(lambda: show(pg, job, f"{condition} OR state = 'failed'"), timeout, f"the job has {condition}")
    assert show(pg, job, condition), show(pg, job, "detail")
