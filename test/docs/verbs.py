"""Messages and comments recommend only functions that exist, and those for destinations are open to an operator."""

import re

import psycopg
import pytest

from harness import build, handlers, roles
from harness.dead_letters import wait_dead
from harness.postgres import Postgres
from harness.receiver import Receiver, create_webhook, wait_webhook
from harness.waiting import wait_until

VERBS = {"pause_destination", "resume_destination", "retry_now", "skip_event", "drain_destination", "resend", "discard_dead"}


def named_in(text: str) -> set[str]:
    """A message names a function with empty parentheses."""
    return set(re.findall(r"\boutbox\.(\w+)\(\)", text))


def test_the_sources_name_only_functions_that_exist(brokerless: Postgres) -> None:
    functions = {name for name, in brokerless.execute("SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace")}
    for path in (build.SOURCE / "sql/edition").glob("*.sql"):       # a pull calls some of these at its source
        functions.update(re.findall(r"FUNCTION outbox\.(\w+)", path.read_text(encoding="utf-8")))
    paths = [*(build.SOURCE / "src").rglob("*.[ch]pp"), *(build.SOURCE / "sql/extension").rglob("*.sql")]
    named = {(path.name, name) for path in paths for name in named_in(path.read_text(encoding="utf-8"))}
    assert VERBS <= {name for _, name in named}
    assert {(file, name) for file, name in named if name not in functions} == set()


def hint_of(pg: Postgres, call: str) -> str:
    with pytest.raises(psycopg.Error) as raised:
        pg.execute(f"SELECT outbox.{call}")
    return raised.value.diag.message_hint


def trace_of(pg: Postgres, event_id: str, relay: str) -> str:
    return pg.value("SELECT detail FROM outbox.trace(%s) WHERE relay = %s", (event_id, relay))


def logged_hint(pg: Postgres, message: str) -> str:
    return wait_until(lambda: re.search(rf"{message}.*\n(?:.*DETAIL:.*\n)?.*HINT: (.*)", pg.log_text()), what=message).group(1)


def advice_on_a_relay(pg: Postgres) -> list[str]:
    pg.execute("SELECT outbox.create_relay('a'), outbox.pause_destination('relay', 'a')")
    event_id = pg.value("SELECT outbox.emit('t', '{}')")
    advice = [trace_of(pg, event_id, "a")]
    pg.execute("SELECT outbox.skip_event('relay', 'a', %s, 'a test')", (str(event_id),))
    advice.append(trace_of(pg, event_id, "a"))
    pg.execute("UPDATE outbox.parked SET reason = 'unfit'")     # as if the relay had given it up
    advice.append(hint_of(pg, "drop_relay('a')"))
    pg.execute("SELECT outbox.resume_destination('relay', 'a');"
               " UPDATE outbox.relay SET log_id = gen_random_uuid() WHERE name = 'a'")
    return [*advice, trace_of(pg, pg.value("SELECT outbox.emit('t', '{}')"), "a"), logged_hint(pg, '"a" is paused because'),
            wait_until(lambda: pg.execute("SELECT detail FROM outbox.stats() WHERE relay = 'a' AND state = 'paused'"))[0][0]]


def advice_on_a_handler(pg: Postgres) -> list[str]:
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    handlers.trap(pg, 1)
    handlers.emit(pg, 1)
    wait_dead(pg, "relay", "audit")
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


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
def test_advice_names_functions_that_an_operator_can_call(brokerless: Postgres, receiver: Receiver) -> None:
    pg = roles.with_operator(brokerless)
    advice = advice_on_a_relay(pg) + advice_on_a_handler(pg) + advice_on_a_webhook(pg, receiver)
    assert [text for text in advice if not named_in(text) & VERBS] == []
    for name in named_in(" ".join(advice)) & VERBS:
        assert pg.value("SELECT has_function_privilege('oncall', %s::regproc, 'EXECUTE')", (f"outbox.{name}",)), name
