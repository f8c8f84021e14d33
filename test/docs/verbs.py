"""Messages and comments recommend the current functions for destinations, and only functions that the catalog has."""

import re
from collections.abc import Callable

import psycopg
import pytest

from harness import build, handlers, releases, roles
from harness.pages import section
from harness.postgres import Postgres
from harness.receiver import Receiver, create_webhook, wait_webhook
from harness.waiting import wait_until

OLDER_NAMES = section("reference/functions.md", "## Older names")
# From each older name to the current one.
REPLACEMENTS = {older: current.strip(" `")
                for olders, current in re.findall(r"^\| (`.*?) \| (.*?) \|", OLDER_NAMES, re.M)
                for older in re.findall(r"`(\w+)`", olders)}
# It also matches comments and characters, but captures nothing for them, so that a quote in those starts no string.
CPP_STRINGS = re.compile(r'''//[^\n]*|'(?:\\.|[^\\'])'|(R"sql\(.*?\)sql"|"(?:\\.|[^\\"])*")''', re.S)


def named_in(text: str) -> set[str]:
    """A message names a function with empty parentheses. Code that calls one of these passes arguments."""
    return set(re.findall(r"\b(\w+)\(\)", text)) & {*REPLACEMENTS, *REPLACEMENTS.values()}


def test_the_library_takes_these_names_from_one_table() -> None:
    """pg::function_for() knows what each catalog has. The one exception checks the version itself."""
    naming = set()
    for path in (build.SOURCE / "src").rglob("*.[ch]pp"):
        if any(named_in(text) for text in CPP_STRINGS.findall(path.read_text(encoding="utf-8"))):
            naming.add(path.name)
    assert naming == {"relay_table.cpp"}


def test_no_message_or_comment_in_the_catalog_has_an_older_name(brokerless: Postgres) -> None:
    texts = brokerless.execute("""
        SELECT regexp_replace(prosrc, '-- [^\n]*', '', 'g') FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
        UNION ALL
        SELECT description FROM pg_description WHERE (pg_identify_object(classoid, objoid, 0)).schema = 'outbox'""")
    assert set().union(*(named_in(text) for text, in texts)) == set(REPLACEMENTS.values())


def hint_of(pg: Postgres, call: str) -> str:
    with pytest.raises(psycopg.Error) as raised:
        pg.execute(f"SELECT outbox.{call}")
    return raised.value.diag.message_hint


def trace_of(pg: Postgres, event_id: str, relay: str) -> str:
    return pg.value("SELECT detail FROM outbox.trace(%s) WHERE relay = %s", (event_id, relay))


def logged_hint(pg: Postgres, message: str) -> str:
    return wait_until(lambda: re.search(rf"{message}.*\n(?:.*DETAIL:.*\n)?.*HINT: (.*)", pg.log_text()), what=message).group(1)


def advice_on_a_relay(pg: Postgres) -> list[str]:
    pg.execute("SELECT outbox.create_relay('a'), outbox.pause('a')")
    event_id = pg.value("SELECT outbox.emit('t', '{}')")
    number = pg.value("SELECT max(id) FROM outbox.event")
    advice = [trace_of(pg, event_id, "a"), hint_of(pg, f"redrive('a', {number})"), hint_of(pg, f"discard('a', {number})")]
    pg.execute(f"SELECT outbox.skip('a', {number}, 'a test')")
    advice += [trace_of(pg, event_id, "a"), hint_of(pg, f"skip('a', {number}, 'again')")]
    pg.execute("UPDATE outbox.parked SET reason = 'unfit'")     # as if the relay had given it up
    advice.append(hint_of(pg, "drop_relay('a')"))
    pg.execute("SELECT outbox.resume('a'); UPDATE outbox.relay SET log_id = gen_random_uuid() WHERE name = 'a'")
    return [*advice, trace_of(pg, pg.value("SELECT outbox.emit('t', '{}')"), "a"), logged_hint(pg, '"a" is paused because'),
            wait_until(lambda: pg.execute("SELECT detail FROM outbox.stats() WHERE relay = 'a' AND state = 'paused'"))[0][0]]


def advice_on_a_handler(pg: Postgres) -> list[str]:
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg, max_attempts=1)
    handlers.trap(pg, 1)
    handlers.emit(pg, 1)
    return [logged_hint(pg, "relay audit/0: event .* is dead")]


def advice_on_a_webhook(pg: Postgres, receiver: Receiver) -> list[str]:
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "w", retry_schedule=[1])
    dead = pg.value("SELECT outbox.emit('t', '{}')")
    wait_webhook(pg, "w", "dead = 1")
    receiver.answer = lambda request: 410
    waiting = pg.value("SELECT outbox.emit('t', '{}')")
    wait_webhook(pg, "w", "state = 'disabled'")
    return [trace_of(pg, dead, "outbox.webhooks"), trace_of(pg, waiting, "outbox.webhooks"), hint_of(pg, "ping_webhook('w')"),
            logged_hint(pg, "has a dead delivery"), logged_hint(pg, "was disabled")]


@pytest.mark.parametrize("version", [*releases.RELEASES, releases.CURRENT])
def test_advice_names_the_newest_functions_that_the_catalog_has(make_server: Callable[..., Postgres], receiver: Receiver,
                                                                version: str) -> None:
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    pg.execute(f"CREATE EXTENSION outbox_relay VERSION '{version}'")
    advice = advice_on_a_relay(pg)
    if version != "1.0":
        advice += advice_on_a_handler(pg) + advice_on_a_webhook(pg, receiver)
    functions = {name for name, in pg.execute("SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace")}
    newest = {name for name in functions if REPLACEMENTS.get(name) not in functions}
    assert [text for text in advice if not named_in(text) or named_in(text) - newest] == []
    if version == releases.CURRENT:
        roles.with_operator(pg)
        for name in named_in(" ".join(advice)):
            assert pg.value("SELECT has_function_privilege('oncall', %s::regproc, 'EXECUTE')", (f"outbox.{name}",)), name
