"""Broker URLs, credentials and options as people type them."""

import json

import pytest

from harness.parked import alter
from harness.waiting import wait_until


@pytest.mark.server(connected=False, bound=False)
def test_a_celery_url_and_loosely_typed_options_deliver(stage):
    url = stage.broker.url().replace("amqp:", "pyamqp:").replace("%2f", "/?heartbeat=30")
    stage.pg.set(outbox_relay__amqp_url=f" {url};{url} ")
    stage.pg.restart()
    alter(stage, '{"exchange_type": "FANOUT", "expiration": "2 min"}')
    output = stage.pg.psql("-c", f"""SELECT outbox.declare_queue('default', '{stage.queue}',
        '{{"binding_keys": "a", "message_ttl": "2 days", "type": "CLASSIC", "dead_letters": "off"}}')""")
    assert 'fanout exchange ignores "binding_keys"' in output and "172800000" in output
    stage.write(1)
    assert [message.properties.expiration for message in stage.read()[1]] == ["120000"]
    stage.broker.evaluate("true = lists:any(fun(C) -> rabbit_networking:connection_info(C, [timeout]) == [{timeout, 30}] end,"
                          " rabbit_networking:connections()), ok")


def test_credentials_files_are_read_and_never_shown(stage):
    stage.broker.add_user("filed", "s3 #cret")
    path = stage.pg.directory / "credentials"
    secret = json.dumps({"username": "filed", "password": "s3 #cret"})
    stage.pg.set(outbox_relay__credentials_file=path)
    stage.pg.restart()
    for text in ("\ufefffiled\r\ns3 #cret\r\n", "\ufeff" + secret, json.dumps({"ARN": "a", "SecretString": secret}),
                 "RABBITMQ_PASSWORD='s3 #cret'\nRABBITMQ_USER=filed",
                 '# x\nPOSTGRES_USER=a\nPOSTGRES_PASSWORD=b\nexport RABBITMQ_USER=filed # y\nRABBITMQ_PASSWORD="s3 #cret"'):
        path.write_text(text, encoding="utf-8")
        stage.pg.execute("""SELECT outbox.declare_queue('default', 'filed', '{"dead_letters": false}')""")
    stage.broker.delete(queues=["filed"])
    stage.broker.change_user("delete_user", "filed")
    path.write_text("s3 #cret\nfiled", encoding="utf-8")
    stage.write(1)
    assert "cret" not in str(stage.wait_state("backing off")) + stage.pg.log_text()


def test_two_databases_that_publish_to_one_exchange_get_a_warning(stage):
    stage.write(1)
    stage.wait_settled()
    stage.pg.execute("CREATE DATABASE test_app")
    stage.pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.create_relay('own'), outbox.emit('t', '{}')""",
                     dbname="test_app")
    wait_until(lambda: 'databases "test_app" and "postgres" publish to the same exchange' in stage.pg.log_text())
