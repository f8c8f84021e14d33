"""The statements of the guide keep a real search index equal to a table."""

import random
import shutil
import threading
import time
from contextlib import suppress

import psycopg
import pytest

from harness import seeds
from harness.http_servers import Meilisearch, OpenSearch
from harness.pages import examples
from harness.receiver import wait_webhook
from harness.waiting import wait_until

TABLE, FOR_MEILISEARCH, FOR_OPENSEARCH = examples("how-to/search-index.md")
CHANGES = ("INSERT INTO issues VALUES (%(id)s, %(name)s) ON CONFLICT DO NOTHING",
           "UPDATE issues SET name = %(name)s WHERE id = %(id)s", "DELETE FROM issues WHERE id = %(id)s",
           "UPDATE issues SET id = id + 1 WHERE id = %(id)s AND NOT EXISTS (SELECT FROM issues WHERE id = %(id)s + 1)")


def change_rows(pg, rows, stop, changes):
    chance = random.Random(seeds.chosen())
    while not stop.wait(0.05):
        with suppress(psycopg.OperationalError), pg.connect() as session:
            while not stop.wait(0.005):
                row = {"id": chance.randint(1, chance.choice((10, rows + 1000))), "name": f"changed {chance.random()}"}
                changes.append(session.execute(chance.choice(CHANGES), row).rowcount)


@pytest.mark.parametrize("kind, statements, rows", [
    pytest.param(Meilisearch, FOR_MEILISEARCH, 3000, id="meilisearch-3000", marks=[
        pytest.mark.extended, pytest.mark.skipif(not shutil.which("micromamba"), reason="Meilisearch needs micromamba")]),
    pytest.param(Meilisearch, FOR_MEILISEARCH, 100_000, marks=pytest.mark.long, id="meilisearch-100000"),
    pytest.param(OpenSearch, FOR_OPENSEARCH, 100_000, marks=pytest.mark.long, id="opensearch-100000")])
@pytest.mark.timeout(1800)
def test_the_index_equals_the_table_after_a_backfill_with_changes_and_restarts(brokerless, note, kind, statements, rows):
    pg, stop, changes = brokerless, threading.Event(), []
    pg.execute(TABLE)
    pg.execute(f"INSERT INTO issues SELECT i, 'issue ' || i, 'hidden' FROM generate_series(1, {rows}) AS i")
    writer = threading.Thread(target=change_rows, args=(pg, rows, stop, changes))
    with kind(pg.directory / "index") as index:
        index.create()
        writer.start()
        try:
            pg.execute(statements.replace("http://localhost:7700", index.url).replace("http://localhost:9200", index.url)
                       .replace('"transform"', '"retry_schedule": [1, 2, 5, 5, 5, 5, 3600], "transform"'))
            wait_webhook(pg, "search", f"delivered >= {rows // 5}", 600)
            index.stop()
            wait_webhook(pg, "search", "state = 'failing'")
            index.start()
            pg.execute("SELECT outbox.retry_now('webhook', 'search')")
            wait_webhook(pg, "search", f"delivered >= {rows // 2}", 600)
            pg.restart("immediate")
            wait_until(lambda: pg.value("SELECT state = 'done' FROM outbox.jobs"), 900)
            time.sleep(1)
        finally:
            stop.set()
            writer.join()
        pg.execute("CALL outbox.drain_destination('webhook', 'search', '10 min')")
        documents = wait_until(index.documents, 600, interval=1)
    assert sorted((each["id"], each["name"]) for each in documents) == pg.execute("SELECT id, name FROM issues ORDER BY id")
    assert all(len(each) == 2 for each in documents)
    failed, dead = pg.execute("SELECT failed, dead FROM outbox.webhooks")[0]
    note(f"{len(documents)} documents equal the table, after {sum(changes)} concurrent changes and {failed} failed requests")
    assert dead == 0
