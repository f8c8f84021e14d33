"""The statements of the guide keep a search index equal to a table, whatever happens on the way."""

import random
import time
from collections import Counter

import pytest

from harness import seeds
from harness.http_servers import OpenSearch
from harness.index_gateway import BulkIndex, forward
from harness.pages import examples
from harness.receiver import reset
from harness.waiting import wait_until

TABLE, FOR_OPENSEARCH = examples("how-to/search-index.md")
LOAD = "INSERT INTO issues SELECT i, to_jsonb('loaded ' || i), 'hidden' FROM generate_series({id}, {id} + {rows}) AS i"
REFUSED = """'{{"refused": 1}}'"""
STATEMENTS = {
    "inserts": (20, "INSERT INTO issues VALUES ({id}, {name}) ON CONFLICT DO NOTHING"),
    "updates": (30, "UPDATE issues SET name = {name} WHERE id = {id}"),
    "key changes": (8, "UPDATE issues SET id = id + 1 WHERE id = {id} AND id + 1 NOT IN (SELECT id FROM issues)"),
    "deletes": (10, "DELETE FROM issues WHERE id = {id}"),
    "refused documents": (6, f"UPDATE issues SET name = {REFUSED} WHERE id = {{id}}"),
    "resends": (2, "SELECT outbox.resend('webhook', 'search')"),
    "reloads": (0.3, f"TRUNCATE issues; {LOAD}"),
}


class Trial:
    def __init__(self, pg, receiver, index, answer, rows):
        self.pg, self.receiver, self.index, self.rows = pg, receiver, index, rows
        self.chance, self.counts = random.Random(seeds.chosen()), Counter()
        self.answer = receiver.answer = answer

    def follow_guide(self, statements):
        self.pg.execute(TABLE.replace("name text", "name jsonb"))
        self.pg.execute(LOAD.format(id=1, rows=self.rows))
        self.pg.execute(statements.replace("http://localhost:9200", self.receiver.url)
                        .replace('"transform"', '"retry_schedule": [1], "transform_timeout": 5000, "transform"'))

    def run(self, kind):
        row = self.chance.randint(1, self.chance.choice((30, self.rows)))
        self.pg.execute(STATEMENTS[kind][1].format(id=row, name=f"""'"{self.chance.random()}"'""", rows=self.rows))
        self.counts[kind] += 1

    def write(self, statements):
        for kind in self.chance.choices(list(STATEMENTS), [weight for weight, _ in STATEMENTS.values()], k=statements):
            self.run(kind)
            time.sleep(0.005)

    def outage(self):
        """In the last kind, the index applies the requests, but its responses are lost."""
        self.receiver.answer = self.chance.choice(
            [lambda request: 503, lambda request: reset, lambda request: self.answer(request) and reset])
        self.write(30)
        self.receiver.answer = self.answer
        self.counts["outages"] += 1

    def crash(self):
        self.pg.restart("immediate")
        self.counts["crashes"] += 1

    def restart_index(self):
        self.index.stop()
        self.write(30)
        self.index.start()
        self.counts["restarts of the index"] += 1

    def round(self, *further):
        """Compares after each, because a later TRUNCATE would hide a difference."""
        troubles = [self.outage, self.crash, lambda: self.run("reloads"), *further]
        for trouble in self.chance.sample(troubles, len(troubles)):
            trouble()
            self.write(60)
        self.settle()
        self.counts["dead letters"] += self.pg.value("SELECT dead FROM outbox.webhooks")
        self.write(30)
        self.pg.execute("""DELETE FROM issues WHERE name ? 'refused' AND mod(id, 2) = 0;
                           UPDATE issues SET name = '"corrected"' WHERE name ? 'refused'""")
        wait_until(lambda: self.run("resends") or self.settle() == 0, 120)
        documents = self.index.documents()
        assert sorted(documents, key=lambda each: each["id"]) == self.pg.value(
            "SELECT jsonb_agg(jsonb_build_object('id', id, 'name', name) ORDER BY id) FROM issues")

    def settle(self):
        """Waits until nothing is pending, and returns the number of dead letters."""
        def is_idle():
            # A refused event dies only after another has succeeded.
            if self.pg.value("SELECT backlog > 0 FROM outbox.webhooks"):
                self.pg.execute("INSERT INTO issues SELECT least(min(id), 0) - 1, '\"other\"' FROM issues")
                return False
            return self.pg.value("SELECT state = 'done' FROM outbox.jobs") and self.pg.value(
                "SELECT sum(backlog) = 0 FROM outbox.stats() WHERE relay = 'outbox.webhooks'") and self.pg.value(
                "SELECT backlog = 0 FROM outbox.webhooks")

        wait_until(is_idle, 180, interval=0.4)
        return self.pg.value("SELECT dead FROM outbox.webhooks")

    def summary(self):
        self.counts["replaced events"] = self.pg.value("SELECT replaced FROM outbox.webhooks")
        assert self.counts["replaced events"] > 0 and self.pg.execute("TABLE outbox.webhook_delivery") == []
        return "the index equals the table after " + ", ".join(f"{count} {kind}" for kind, count in sorted(self.counts.items()))


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("rounds, versions",
                         [(1, False), *(pytest.param(10, each, marks=pytest.mark.long) for each in (False, True))])
def test_a_stand_in_ends_equal_to_the_table(brokerless, receiver, note, rounds, versions):
    index = BulkIndex(versions)
    trial = Trial(brokerless, receiver, index, index.answer, rows=200)
    trial.follow_guide(FOR_OPENSEARCH)
    for _ in range(rounds):
        trial.round()
    note(trial.summary())


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_real_index_ends_equal_to_the_table(brokerless, receiver, note):
    with OpenSearch(brokerless.directory / "index") as index:
        index.create()
        trial = Trial(brokerless, receiver, index, lambda request: forward(index, request), rows=2000)
        trial.follow_guide(FOR_OPENSEARCH)
        trial.round(trial.restart_index)
        for _ in range(4):
            trial.round()
    note(trial.summary())


class Recipe:
    """The guide's statements for OpenSearch, with the default schedule."""

    def __init__(self, pg, receiver, index, versions=True):
        self.pg, self.receiver, self.index = pg, receiver, index
        statements = FOR_OPENSEARCH.replace("http://localhost:9200", receiver.url)
        pg.execute(TABLE.replace("name text", "name jsonb"))
        pg.execute(statements if versions else statements.replace(', "version": %s, "version_type": "external_gte"', ""))

    def step(self, statement, refused=0):
        """Returns the requests and the seconds until only so many events are left, all of which have failed."""
        before, began = len(self.receiver.requests), time.monotonic()
        self.pg.execute(statement)
        wait_until(lambda: self.pg.value("SELECT every(state = 'done') FROM outbox.jobs"), 120)
        self.pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
        wait_until(lambda: self.pg.value("SELECT backlog FROM outbox.webhooks") == refused and self.pg.value(
            "SELECT count(*) FROM outbox.webhook_delivery WHERE first_failed_at IS NOT NULL") == refused, 120)
        return len(self.receiver.requests) - before, time.monotonic() - began

    def set_linger(self, milliseconds):
        self.pg.execute("SELECT outbox.alter_webhook('search', jsonb_build_object('linger', %s))", (milliseconds,))

    def run_cases(self):
        self.step(LOAD.format(id=1, rows=60))
        refuse, change = f"UPDATE issues SET name = {REFUSED.format()}", "UPDATE issues SET name = to_jsonb(random()::text)"
        costs = {"one refused document": self.step(f"{refuse} WHERE id = 61;" + f"{change} WHERE id < 61; COMMIT;" * 3, refused=1)}
        self.step(f"{change} WHERE id = 61")
        costs["a replay"] = self.step("""SELECT outbox.replay('outbox.webhooks', '{"webhook": "search", "from": "1 hour ago"}')""")
        self.assert_healthy_and_equal()
        # One request must have them all. A request without any success begins an outage, in which the rest are single probes.
        self.set_linger(10000)
        costs["1,000 refused documents"] = self.step(
            f"INSERT INTO issues SELECT i, {REFUSED.format()} FROM generate_series(1001, 2000) AS i", refused=1000)
        self.set_linger(250)
        self.step(f"{change} WHERE id > 1000")
        self.assert_healthy_and_equal()
        return costs

    def assert_healthy_and_equal(self):
        wait_until(lambda: self.pg.value("SELECT status FROM outbox.health()") == "ok", 10)
        assert sorted(self.index.documents(), key=lambda each: each["id"]) == self.pg.value(
            "SELECT jsonb_agg(jsonb_build_object('id', id, 'name', name) ORDER BY id) FROM issues")


def test_only_the_failed_items_of_a_bulk_request_are_retried(brokerless, receiver):
    index = BulkIndex()
    receiver.answer = index.answer
    recipe = Recipe(brokerless, receiver, index)
    costs = recipe.run_cases()
    assert max(requests for requests, _ in costs.values()) < 20, costs
    busy = {"1", "2", "1001"}
    index.is_busy = lambda key: key in busy and not busy.remove(key)
    requests, _ = recipe.step("UPDATE issues SET name = '\"once\"'; COMMIT; UPDATE issues SET name = '\"twice\"'")
    assert requests < 20 and not busy
    recipe.assert_healthy_and_equal()


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_versions_cost_a_real_index_at_most_twice_the_requests(start_installed, receiver, workdir, note):
    costs = {}
    with OpenSearch(workdir / "index with versions") as index:
        index.create()
        receiver.answer = lambda request: forward(index, request)
        for versions in False, True:
            pg = start_installed(outbox_relay__webhook_allowed_networks="127.0.0.1/32")
            costs[versions] = Recipe(pg, receiver, index, versions).run_cases()
            pg.stop()
            index.call("/issues/_delete_by_query?refresh=true", {"query": {"match_all": {}}})
    for case, (requests, seconds) in costs[True].items():
        note(f"{case}: {requests} requests in {seconds:.1f} s;"
             f" without versions {costs[False][case][0]} in {costs[False][case][1]:.1f} s")
        assert requests <= 2 * costs[False][case][0]


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_truncation_waits_for_a_closed_index(brokerless, receiver):
    with OpenSearch(brokerless.directory / "index") as index:
        index.create()
        receiver.answer = lambda request: forward(index, request)
        recipe = Recipe(brokerless, receiver, index)
        recipe.step(LOAD.format(id=1, rows=10))
        index.call("/issues/_close", b"")
        brokerless.execute("TRUNCATE issues")
        wait_until(lambda: brokerless.value("SELECT count(*) FROM outbox.webhook_attempts WHERE event_type = 'issues.truncated'"))
        index.call("/issues/_open", b"")
        recipe.step(LOAD.format(id=100, rows=1))
        recipe.assert_healthy_and_equal()
