"""examples/plane, installed as the migration guide says, against a receiver that verifies as Plane documents."""

import hashlib
import hmac
import json
import re
import uuid

import pytest

from harness import plane_guide, replicas, tracker
from harness.pages import blocks, section
from harness.receiver import wait_webhook
from harness.waiting import wait_until

WORKSPACE = str(uuid.uuid4())
NAME = 'Zoë "😀"\x7f\\u0041\n\t, :'


@pytest.fixture
def pg(make_server):
    return tracker.install(make_server(installed=True, outbox_relay__webhook_allowed_networks="127.0.0.1").start())


@pytest.fixture
def plane(pg):
    with pg.connect(user=tracker.OWNER) as session:
        yield lambda sql, *values: session.execute(sql, values)


def switch(pg):
    plane_guide.take(pg, 5)


def verifier(secret):
    """As in Plane's documentation, it serializes the parsed body again."""
    def answer(request):
        expected = hmac.new(secret.encode(), json.dumps(request.json).encode(), hashlib.sha256).hexdigest()
        return 200 if hmac.compare_digest(expected, request.headers["x-plane-signature"]) else 403
    return answer


def settled(pg, receiver):
    pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: pg.value("SELECT sum(backlog) = 0 OR sum(failed) > 0 FROM outbox.webhooks"))
    assert pg.execute("SELECT error, response FROM outbox.webhook_attempts WHERE error IS NOT NULL") == []
    requests, receiver.requests = receiver.requests, []
    return requests


@pytest.mark.core
def test_an_existing_receiver_gets_planes_requests(pg, plane, receiver, note):
    webhook, secret = plane("INSERT INTO webhooks (workspace_id, url, project, issue, module, cycle, issue_comment)"
                            " VALUES (%s, %s, true, true, true, true, true) RETURNING id::text, secret_key",
                            WORKSPACE, receiver.url).fetchone()
    receiver.answer = verifier(secret)
    switch(pg)
    user, = plane("INSERT INTO users (email, first_name) VALUES ('ann@example.com', %s) RETURNING id::text", NAME).fetchone()
    ids = {table: plane(f"INSERT INTO {table} (workspace_id, name, created_by_id) VALUES (%s, 'old', %s) RETURNING id::text",
                        WORKSPACE, user).fetchone()[0] for table in ("projects", "cycles", "modules", "issues")}
    plane("INSERT INTO issue_comments (workspace_id, issue_id, comment_html) VALUES (%s, %s, '<p>')", WORKSPACE, ids["issues"])
    plane("INSERT INTO issues (workspace_id, name) VALUES (gen_random_uuid(), 'of another workspace')")
    plane("UPDATE issues SET name = %s, priority = 'high', sort_order = 65535, updated_at = now()", NAME)
    plane("INSERT INTO issue_assignees (issue_id, assignee_id, created_by_id) VALUES (%s, %s, %s)", ids["issues"], user, user)
    plane("UPDATE issues SET description_html = '<p>é</p>'")
    plane("UPDATE issues SET updated_at = now()")
    plane("UPDATE issues SET deleted_at = now()")

    requests = settled(pg, receiver)
    for request in requests:
        body, headers = request.json, request.headers
        assert request.body.decode() == json.dumps(body)
        assert list(body) == ["event", "action", "webhook_id", "workspace_id", "data", "activity"]
        assert list(body["activity"]) == ["field", "new_value", "old_value", "actor", "old_identifier", "new_identifier"]
        assert (body["webhook_id"], body["workspace_id"], body["event"]) == (webhook, WORKSPACE, headers["x-plane-event"])
        assert (headers["user-agent"], headers["content-type"]) == ("Autopilot", "application/json")
    assert len({uuid.UUID(request.headers["x-plane-delivery"]) for request in requests}) == len(requests)
    assert sorted(request.json["event"] for request in requests if request.json["action"] == "created") == [
        "cycle", "issue", "issue_comment", "module", "project"]
    issue = [request.json for request in requests if request.json["event"] == "issue"]
    assert [(body["action"], *list(body["activity"].values())[:3]) for body in issue] == [
        ("created", None, None, None), ("updated", "name", NAME, "old"), ("updated", "priority", "high", "none"),
        ("updated", "sort_order", 65535, None), ("updated", "assignee_ids", [user], []),
        ("updated", "description_html", "<p>é</p>", None), ("deleted", None, None, None)]
    data, actor = issue[4]["data"], issue[4]["activity"]["actor"]
    assert (data["assignees"], data["created_by"], actor["first_name"]) == ([actor], user, NAME)
    assert repr(data["sort_order"]) == "65535.0"
    assert {"sequence_id", "external_id", "parent", "state"} < data.keys()
    assert re.fullmatch(r"[-\d]+T[:\d]+(\.\d{6})?Z", data["created_at"]) and issue[-1]["data"] == {"id": ids["issues"]}
    note(f"{len(requests)} of {len(requests)} requests accepted")


def reported(pg, receiver):
    return [request.json["activity"]["field"] for request in settled(pg, receiver)]


def test_a_description_is_reported_only_if_it_has_changed(pg, plane, receiver):
    plane("INSERT INTO webhooks (workspace_id, url, issue) VALUES (%s, %s, true)", WORKSPACE, receiver.url)
    plane("INSERT INTO issues (workspace_id, name) VALUES (%s, 'a')", WORKSPACE)
    switch(pg)
    # Each save of a completed work item does the first, so a receiver that saves what it is sent would never stop.
    for change in ("completed_at = now(), updated_at = now()", "description_stripped = 'a'", "description_binary = 'a'",
                   "description_json = '[1]'", "name = 'b', description_html = 'b'"):
        plane(f"UPDATE issues SET {change}")
    assert reported(pg, receiver) == ["description_html", "name"]

    # Events like these are in the backlog of an upgrade.
    plane("""SELECT outbox.alter_rule('issues', '{"excluded_changes": false}')""")
    for change in "completed_at = now()", "description_html = 'c', updated_at = now()", "name = 'c'":
        plane(f"UPDATE issues SET {change}")
    assert reported(pg, receiver) == [None, "name"]


def test_a_field_has_the_name_of_the_api_that_changed_it(pg, plane, receiver):
    plane("INSERT INTO webhooks (workspace_id, url, issue, project, module, cycle) VALUES (%s, %s, true, true, true, true)",
          WORKSPACE, receiver.url)
    columns = {"issues": ["estimate_point_id", "external_id", "parent_id", "type_id"], "projects": ["project_lead_id"],
               "modules": ["lead_id"], "cycles": ["owned_by_id"]}
    switch(pg)
    for api, names in (("v1", "assignees estimate_point external_id lead members owned_by parent project_lead type_id"),
                       ("", "assignee_ids estimate_point external_id lead_id member_ids owned_by parent_id project_lead type_id")):
        row = uuid.uuid4()
        plane("SELECT set_config('plane.api', %s, false)", api)
        plane("INSERT INTO issue_types (id, name) VALUES (%s, 'n')", row)
        for table, changed in columns.items():
            plane(f"INSERT INTO {table} (id, workspace_id, name) VALUES (%s, %s, 'n')", row, WORKSPACE)
            plane(f"UPDATE {table} SET {', '.join(f'{column} = id' for column in changed)} WHERE id = %s", row)
        plane("INSERT INTO issue_assignees (issue_id, assignee_id) VALUES (%s, %s)", row, row)
        plane("INSERT INTO module_members (module_id, member_id) VALUES (%s, %s)", row, row)
        bodies = [request.json for request in settled(pg, receiver)]
        assert sorted(body["activity"]["field"] for body in bodies if body["action"] == "updated") == names.split()
        assert not any("api" in body["data"] for body in bodies)


def test_a_large_description_with_few_escapes_is_formatted_as_python_does(pg, plane):
    switch(pg)
    for value in {"html": "é" + "x" * 2_000_000 + NAME}, NAME, "", "é\uffff\U00010000\U0010ffff", None, [1.5, {}]:
        assert plane("SELECT plane_json(%s)", json.dumps(value)).fetchone()[0] == json.dumps(value)


@pytest.mark.deadline       # the transform must end within its timeout
@pytest.mark.parametrize("text, is_whole", [("漢" * 600_000, True), ("漢" * 1_747_000, False), ("ж" * 2_621_000, False)],
                         ids=["1.8 MB", "5 MB", "5 MB that triple"])
def test_a_description_of_up_to_five_megabytes_is_delivered_and_blocks_nothing(pg, plane, receiver, text, is_whole):
    plane("INSERT INTO webhooks (workspace_id, url, secret_key, issue) VALUES (%s, %s, 's', true)", WORKSPACE, receiver.url)
    receiver.answer = verifier("s")
    switch(pg)
    plane("INSERT INTO issues (workspace_id, name, description_html, description_stripped) VALUES (%s, 'a', %s, %s)",
          WORKSPACE, f"<p>{text}</p>", text)
    (created,) = settled(pg, receiver)
    assert created.json["data"]["description_html"] == f"<p>{text}</p>"
    assert created.json["data"]["description_stripped"] == (text if is_whole else None)
    plane("UPDATE issues SET description_html = %s", f"<b>{text}</b>")
    plane("UPDATE issues SET name = 'b', priority = 'high', point = 3")
    described, *others = (request.json for request in settled(pg, receiver))
    assert described["data"]["description_html"] == f"<b>{text}</b>"
    assert described["activity"]["new_value"] == (f"<b>{text}</b>" if is_whole else None)
    assert [(body["data"]["name"], body["activity"]["new_value"]) for body in others] == [("b", "b"), ("b", 3), ("b", "high")]


@pytest.mark.deadline       # the transform of 10 MB must end within its timeout
def test_an_initiator_that_is_no_user_and_a_truncated_event_are_sent(pg, plane, receiver):
    plane("INSERT INTO webhooks (workspace_id, url, issue_comment) VALUES (%s, %s, true)", WORKSPACE, receiver.url)
    (issue,) = plane("INSERT INTO issues (name) VALUES ('n') RETURNING id").fetchone()
    switch(pg)
    plane("SET outbox.initiator_id = 'github-import'")
    plane("INSERT INTO issue_comments (workspace_id, issue_id, comment_html, comment_stripped) VALUES (%s, %s, %s, %s)",
          WORKSPACE, issue, *["a" * 5_000_000] * 2)
    plane("UPDATE issue_comments SET comment_html = upper(comment_html), comment_stripped = upper(comment_stripped)")
    assert [(request.json["action"], request.json["data"]["comment_html"][0], request.json["activity"]["actor"])
            for request in settled(pg, receiver)] == [("created", "a", None), ("updated", "A", None)]


def test_failures_switch_the_row_off_once_and_its_events_wait_for_the_user(pg, plane, receiver):
    def deactivate(kind):
        return plane("SELECT is_active FROM plane_deactivate_webhook(%s)", f"plane/{webhook}/{kind}").fetchall()

    (webhook,) = plane("INSERT INTO webhooks (workspace_id, url, issue, cycle) VALUES (%s, %s, true, true) RETURNING id",
                       WORKSPACE, receiver.url).fetchone()
    switch(pg)
    assert deactivate("issue") == []
    receiver.answer = lambda request: 410
    plane("INSERT INTO issues (workspace_id, name) VALUES (%s, 'n')", WORKSPACE)
    wait_webhook(pg, f"plane/{webhook}/issue", "state = 'disabled'")
    assert (deactivate("issue"), deactivate("issue")) == ([(False,)], [])
    assert plane("SELECT FROM plane_deactivate_webhook('another')").fetchall() == []

    receiver.answer = lambda request: 200
    plane("INSERT INTO cycles (workspace_id, name) VALUES (%s, 'n')", WORKSPACE)
    wait_webhook(pg, f"plane/{webhook}/cycle", "(state, backlog) = ('paused', 1)")
    plane("UPDATE webhooks SET is_active = true")
    assert sorted(request.json["event"] for request in receiver.wait(2)) == ["cycle", "issue"]

    plane("INSERT INTO workspaces VALUES (%s, 'acme'), (DEFAULT, 'other')", WORKSPACE)
    plane("INSERT INTO webhook_logs (workspace_id, webhook, event_type) VALUES (%s, %s, 'old')", WORKSPACE, webhook)
    logs = "SELECT event_type, request_method, response_status, retry_count FROM plane_webhook_logs(%s, %s) ORDER BY 1, 4"
    wait_until(lambda: plane(logs, "acme", webhook).fetchall() == [
        ("cycle", "created", "200", 0), ("issue", "created", "410", 0), ("issue", "created", "200", 1), ("old", None, None, 0)])
    assert plane(logs, "other", webhook).fetchall() == []
    plane("UPDATE webhooks SET is_active = false")
    assert len(plane(logs, "acme", webhook).fetchall()) == 4


def test_the_mirror_follows_planes_table(pg, plane, receiver):
    def paths_after(change, *values):
        plane(change, *values)
        plane("INSERT INTO issues (workspace_id, name) VALUES (%s, 'n')", WORKSPACE)
        return [request.path for request in settled(pg, receiver)]

    switch(pg)
    pg.execute("SELECT outbox.create_webhook('another', %s, %s)", (receiver.url, '{"event_types": "none"}'))
    receiver.answer = verifier("first")
    pg.execute("INSERT INTO webhooks (workspace_id, url, secret_key, cycle) VALUES (%s, %s, 'first', true)",
               (WORKSPACE, receiver.url + "/a"))
    assert pg.execute("SELECT options ->> 'role' FROM outbox.webhooks WHERE name <> 'another'") == [(tracker.OWNER,)]
    assert paths_after("UPDATE webhooks SET issue = true, cycle = false") == ["/a"]
    receiver.answer = verifier("second")
    assert paths_after("UPDATE webhooks SET url = %s, secret_key = 'second'", receiver.url + "/b") == ["/b"]
    for off, on in ("is_active = false", "is_active = true"), ("deleted_at = now()", "deleted_at = NULL"):
        assert paths_after(f"UPDATE webhooks SET {off}") == []
        assert paths_after(f"UPDATE webhooks SET {on}") == ["/b"]
    assert paths_after("DELETE FROM webhooks") == []
    assert pg.execute("SELECT name FROM outbox.webhooks") == [("another",)]


def test_a_logical_replica_mirrors_and_sends_the_webhooks_of_its_source(pg, make_server, receiver):
    source = make_server(shared_preload_libraries="", **replicas.SOURCE).start()
    source.execute((tracker.DEMO / "tables.sql").read_text(encoding="utf-8"))
    pg.set(**replicas.REPLICA)
    replicas.subscribe(source, pg)
    switch(pg)
    pg.execute(dict(blocks(section(plane_guide.OTHER_SETUPS, "## On a logical replica")))["sql"])
    receiver.answer = verifier("s")
    source.execute("INSERT INTO webhooks (workspace_id, url, secret_key, issue) VALUES (%s, %s, 's', true)",
                   (WORKSPACE, receiver.url))
    source.execute("INSERT INTO issues (workspace_id, name) VALUES (%s, 'at the source')", (WORKSPACE,))
    assert receiver.wait(1)[0].json["data"]["name"] == "at the source"
