"""How long one tenant's bulk write delays the webhook of another."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median, quantiles

from harness.postgres import Postgres
from harness.waiting import wait_until
from webhooks import nginx, take

BULK_ROWS, OTHER_RATE = 1_000_000, 100

TABLE = """
    CREATE TABLE item (id int PRIMARY KEY, workspace_id text, version int, body text);
    INSERT INTO item SELECT i, 'bulk', 0, repeat('x', 400) FROM generate_series(1, {rows}) AS i;
    SELECT outbox.track('item')"""
INSERT_OTHER = "INSERT INTO item VALUES (%s, 'other', 0, repeat('x', 400))"


def bulk_write(pg: Postgres) -> None:
    """One tenant updates all its rows. Another inserts steadily, until the lane has read the update."""
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")
    pg.execute("SELECT outbox.drop_relay('default');" + TABLE.format(rows=BULK_ROWS))
    with nginx(pg.directory / "bulk") as (bulk_url, _), nginx(pg.directory / "other") as (url, log):
        for name, address in ("bulk", bulk_url), ("other", url):
            pg.execute("SELECT outbox.create_webhook(%s, %s, %s)", (name, address, json.dumps({"workspace_id": name})))
        pg.execute(INSERT_OTHER, (0,))
        pg.execute("CALL outbox.drain_destination('webhook', 'other')")
        take(log)

        def update() -> float:
            pg.execute("UPDATE item SET version = 1 WHERE workspace_id = 'bulk'")
            committed = time.monotonic()
            wait_until(lambda: pg.value("SELECT max(settled) FROM outbox.progress JOIN outbox.relay USING (relay_id)")
                       > BULK_ROWS + sent - OTHER_RATE, 600, interval=0.2)
            return time.monotonic() - committed

        sent = 0
        with ThreadPoolExecutor(1) as pool, pg.connect() as session:
            updating, began = pool.submit(update), time.monotonic()
            while not updating.done():
                sent += 1
                time.sleep(max(0.0, began + sent / OTHER_RATE - time.monotonic()))
                session.execute(INSERT_OTHER, (-sent,))
        wait_until(lambda: pg.value("SELECT delivered FROM outbox.webhooks WHERE name = 'other'") > sent, 120)
        delays = [1000 * float(at) - int(uuid[:8] + uuid[9:13], 16) for at, uuid, _ in take(log)]      # a UUIDv7 has the time
        pg.execute("SELECT outbox.drop_webhook(name) FROM outbox.webhook; DROP TABLE item")
    print(f"Another endpoint during an update of {BULK_ROWS:,} rows: median {median(delays):.0f} ms,"
          f" p99 {quantiles(delays, n=100)[98]:,.0f} ms, at most {max(delays):,.0f} ms."
          f" The lane read the update in {updating.result():.1f} s.\n", flush=True)


def run(model: Postgres) -> None:
    pg = Postgres(model.directory.parent / "neighbours", model.bin / "pg_config", model.settings)
    try:
        pg.create().start().execute("CREATE EXTENSION outbox_relay")
        bulk_write(pg)
    finally:
        pg.remove()
