"""An installation works without the checkout that it was built from."""

import os
import shutil
import subprocess

import pytest

from harness import build
from harness.postgres import Postgres
from harness.receiver import create_webhook
from harness.stage import Stage

COMMANDS = {
    "make": f"make -s -j{os.cpu_count()} && make -s install DESTDIR=$ROOT",
    "deb": "test/install-packages package && pg_buildext updatecontrol && dpkg-buildpackage -us -uc -b"
           " && dpkg-deb -x ../postgresql-*-outbox-relay_*.deb $ROOT",
}


@pytest.mark.long
@pytest.mark.parametrize("method", COMMANDS)
def test_an_installation_delivers_to_a_queue_and_a_webhook(workdir, broker, receiver, method):
    top = workdir / method
    clone = shutil.copytree(build.SOURCE, top / "clone", ignore=build.not_source)
    pg_config = build.copy_server(top / "root", build.system_pg_config())
    subprocess.run(COMMANDS[method], shell=True, check=True, cwd=clone, env={**os.environ, "ROOT": str(top / "root")})
    shutil.rmtree(clone)
    settings = {"outbox_relay.amqp_url": broker.url(), "outbox_relay.webhook_allowed_networks": "127.0.0.1"}
    stage = Stage(Postgres(top / "pg", pg_config, settings).create(), broker)
    try:
        create_webhook(stage.open().pg, receiver, "a")
        stage.write(10)
        assert stage.report().exact() and len(receiver.wait(10)) == 10
    finally:
        stage.close()
