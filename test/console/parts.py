"""The parts of the console that need no server: sessions, the plot, formats and the command line."""

import sys
from datetime import datetime, timedelta

import pytest

from harness.pages import problem_sections
from outbox_relay import cli
from outbox_relay.admin import advice
from outbox_relay.console import formats, plot, sessions, throttle
from outbox_relay.console.changes import Change, changes_in
from outbox_relay.console.database import Credentials


class Clock:
    now = 0.0

    def __call__(self):
        return self.now


def test_a_session_expires_when_it_is_idle_or_old():
    clock = Clock()
    store = sessions.Sessions(clock)
    watching, working = (store.start(Credentials("a", "secret")) for _ in range(2))
    alive = {}
    while clock.now <= sessions.AGE_LIMIT:
        for token, is_activity in ((watching, False), (working, True)):
            if found := store.find(token, is_activity=is_activity):
                alive[token] = clock.now
                assert "secret" not in repr(found)
        clock.now += 60
    assert alive == {watching: sessions.IDLE_LIMIT - 60, working: sessions.AGE_LIMIT - 60}


def test_sessions_are_bounded_and_one_role_cannot_displace_the_others():
    store = sessions.Sessions()

    def count_alive(tokens):
        return sum(store.find(token, is_activity=False) is not None for token in tokens)

    other = [store.start(Credentials("other", "x"))]
    busy = [store.start(Credentials("busy", "x")) for _ in range(300)]
    assert (count_alive(other), count_alive(busy)) == (1, sessions.MAX_SESSIONS_PER_ROLE)
    many = [store.start(Credentials(str(number), "x")) for number in range(300)]
    assert count_alive(other + busy + many) == sessions.MAX_SESSIONS


def test_failed_logins_are_limited_per_role_and_per_client_for_a_minute():
    clock = Clock()
    limit = throttle.Throttle(clock)
    for _ in range(100):
        limit.forgive(limit.begin("ann", "office"))
    for number in range(throttle.MAX_PER_ROLE):
        limit.begin("a" * 63 + str(number), str(number))
    for number in range(throttle.MAX_PER_CLIENT):
        limit.begin(str(number), "guesser")
    clock.now = 45
    for role, client in (("a" * 63, "office"), ("ann", "guesser")):
        with pytest.raises(throttle.TooManyFailures, match="in 15 seconds"):
            limit.begin(role, client)
    limit.begin("ann", "office")
    clock.now = 60
    limit.begin("a" * 63, "guesser")


@pytest.mark.core
def test_every_problem_of_the_manual_has_advice():
    assert sorted(problem for texts in advice.ADVICE.values() for problem in texts) == sorted(problem_sections())


def test_changes_keep_their_numbers_and_show_where_long_texts_differ():
    long = "x" * 1000
    number, text, order, missing, broken = changes_in(rf"""{{
        "data": {{"n": 1.10000000000000000001, "text": "{long}new", "order": [2, 1], "half": "\ud800"}},
        "previous_attributes": {{"n": 1e400, "text": "{long}old", "order": [1, 2], "gone": {{"a": null}}, "half": "é"}}}}""")
    assert number == Change("n", "1e400", "1.10000000000000000001")
    assert text == Change("text", f'…{"x" * 40}old"', f'…{"x" * 40}new"')
    assert (order, missing) == (Change("order", "[1, 2]", "[2, 1]"), Change("gone", '{"a": null}', None))
    assert broken == Change("half", '"é"', r'"\ud800"')
    for other in (None, "[]", '{"data": 1, "previous_attributes": {}}', '{"data": {"cut', "[" * 100_000):
        assert changes_in(other) == []


def test_a_chart_spreads_counts_over_their_time_and_keeps_a_backlog_until_the_next_sample():
    now, minute = datetime(2026, 1, 1), timedelta(minutes=1)
    rows = [dict(zip(("since", "until", "delivered", "failed", "backlog"), (now - since * minute, now - until * minute, *counts)))
            for since, until, *counts in [(100, 99, 5, 5, 7), (9, 5, 40, 0, 3), (2, 1.5, 0, 6, 9), (0, 0, 2, 0, 1)]]
    charts = plot.draw(rows, now, 2 * minute, 5)
    assert {name: [round(value, 3) for value in chart.values] for name, chart in charts.items()} == {
        "delivered": [5, 10, 5, 0, 1], "failed": [0, 0, 0, 0, 3], "backlog": [7, 7, 3, 3, 9]}
    assert (charts["failed"].top, plot.Chart([0, 1, 1000]).path) == (5, "M0 100V100.0h1V96.0h1V0.0h1V100")


def test_an_error_loses_its_event_id_and_keeps_its_cause():
    event = "event 019b2b1c-7a3e-7f41-9d0c-2f6b8a51c3e7"
    assert formats.cause(f"{event}: handler failed") == "handler failed"
    assert formats.cause(f"{event} is dead after 3 attempts: {'x' * 200}: no such queue", 45) == (
        "an event is dea…" + "x" * 14 + ": no such queue")


def test_indenting_a_payload_changes_only_its_white_space():
    assert formats.indented(r'''{"a":[1.10000000000000000001,{}], "a" : "[,\" :\\"}''') == "\n".join(
        ["{", '  "a": [', "    1.10000000000000000001,", "    {}", "  ],", r'''  "a": "[,\" :\\"''', "}"])
    for text in ('{"cut": "of', "plain, text", "[" * 100_000):
        assert formats.indented(text) == text


@pytest.mark.parametrize("conninfo, advice", [("host=localhost", "name the database"), ("password=hunter2 x", "invalid connection"),
                                              ("postgresql://ann:hunter2@localhost/app", "remove the user and password")])
def test_an_unsuitable_connection_string_is_refused(capsys, monkeypatch, conninfo, advice):
    for variable in ("PGDATABASE", "PGSERVICE"):
        monkeypatch.delenv(variable, raising=False)
    assert cli.main(["console", conninfo]) == 1
    message = capsys.readouterr().err
    assert advice in message and "hunter2" not in message


@pytest.mark.parametrize("arguments, variables, name", [([], {}, "app"), (["other"], {}, "other"),
                                                        ([], {"PGSERVICE": "shop"}, "shop")])
def test_the_console_follows_the_variables_of_libpq_and_warns_of_an_unreachable_server(
        monkeypatch, caplog, tmp_path, arguments, variables, name):
    (tmp_path / "services").write_text("[shop]\ndbname=shop\n")
    for variable in ("PGHOSTADDR", "PGSERVICE"):
        monkeypatch.delenv(variable, raising=False)
    for variable, value in dict(PGHOST=tmp_path, PGDATABASE="app", PGSERVICEFILE=tmp_path / "services", **variables).items():
        monkeypatch.setenv(variable, str(value))
    served = []
    monkeypatch.setattr("waitress.serve", lambda app, **_: served.append(app.jinja_env.globals["database_name"]))
    assert cli.main(["console", *arguments]) == 0
    assert served == [name] and "does not accept connections" in caplog.text


def test_a_missing_extra_is_named(capsys, monkeypatch):
    monkeypatch.setitem(sys.modules, "waitress", None)
    assert cli.main(["console", "dbname=app"]) == 1
    assert "waitress" in (message := capsys.readouterr().err) and "[console]" in message


def test_the_default_address_is_loopback():
    assert cli.make_parser().parse_args(["console", "dbname=app"]).host == "127.0.0.1"
