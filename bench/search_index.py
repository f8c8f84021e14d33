"""A backfill into OpenSearch by the guide's bulk requests, against one request per row."""

import time
from statistics import median

from harness.http_servers import OpenSearch
from harness.pages import examples
from harness.postgres import Postgres
from harness.waiting import wait_until

ROWS = 100_000
ONE_REQUEST_PER_ROW = """
    CREATE FUNCTION document(event jsonb, destination text) RETURNS jsonb LANGUAGE sql RETURN event #> '{payload,data}';
    SELECT outbox.create_webhook('search', 'http://localhost:9200', '{
        "transform": "document", "max_in_flight": 32, "requests": {"issues.*": "PUT /issues/_doc/{entity_id}"}}');
    SELECT outbox.backfill('issues', '{"webhook": "search"}')"""


def seconds(pg: Postgres, server: OpenSearch, statements: str, index: str) -> float:
    began = time.monotonic()
    pg.execute(statements.replace("http://localhost:9200", server.url).replace("/issues/", f"/{index}/")
               .replace("CREATE FUNCTION", "CREATE OR REPLACE FUNCTION"))
    wait_until(lambda: pg.value("SELECT delivered FROM outbox.webhooks") == ROWS, 900, interval=0.1)
    elapsed = time.monotonic() - began
    pg.execute("SELECT outbox.drop_webhook('search')")
    server.call(f"/{index}/_refresh")
    assert server.call(f"/{index}/_count")["count"] == ROWS
    return elapsed


def run(pg: Postgres, rounds: int) -> None:
    table, bulk = examples("how-to/search-index.md")
    create, track = table.split(";", 1)
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1", outbox_relay__amqp_url="")
    pg.execute(f"{create}; INSERT INTO issues SELECT i, 'issue ' || i FROM generate_series(1, {ROWS}) AS i; {track}")
    with OpenSearch(pg.directory / "opensearch") as server:
        times = [(seconds(pg, server, ONE_REQUEST_PER_ROW, f"single{number}"), seconds(pg, server, bulk, f"bulk{number}"))
                 for number in range(rounds)]
    pg.execute("SELECT outbox.untrack('issues'); DROP TABLE issues")
    print(f"A backfill of {ROWS:,} rows into OpenSearch\n\n| One request per row | Bulk | Ratio |\n|---:|---:|---:|")
    for single, batched in times:
        print(f"| {single:.1f} s | {batched:.1f} s | {single / batched:.1f} |")
    print(f"\nMedian ratio: {median(single / batched for single, batched in times):.1f}")
