"""The real NestJS, Spring AMQP and FastStream receive events, with the SQL and the programs of the manual."""

import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness import node, virtualenvs
from harness.consumer import read_queue
from harness.kafka_cluster import QUICK_START, maven_libraries
from harness.pages import blocks, examples, run_sql, section
from harness.waiting import wait_until

PAGE = "how-to/rabbitmq-clients.md"
NESTJS = node.Packages(node.COMMON.manifest / "nestjs", "22")
SPRING_BOOT = "4.0.0"
FASTSTREAM = ["faststream[rabbit]==0.7.8", "aio-pika==10.2.1", "fast-depends==3.1.0", "pydantic==2.14.4"]

Program = tuple[list[str], dict[str, str]]      # a command and its environment


def nestjs(code: str, directory: Path, url: str) -> Program:
    variables = node.environment(NESTJS)
    (directory / "node_modules").symlink_to(variables["NODE_PATH"])
    (directory / "main.ts").write_text(code, encoding="utf-8")
    subprocess.run(["node_modules/.bin/tsc", "--strict", "--skipLibCheck", "--experimentalDecorators", "--emitDecoratorMetadata",
                    "--target", "es2023", "--module", "nodenext", "main.ts"], cwd=directory, env=variables, check=True)
    return ["node", "main.js"], variables | {"AMQP_URL": url}


def spring(code: str, directory: Path, url: str) -> Program:
    libraries = maven_libraries(f"spring-boot-{SPRING_BOOT}", Path(__file__).with_name("spring.xml"), boot=SPRING_BOOT)
    (directory / "Billing.java").write_text(code, encoding="utf-8")
    (directory / "application.properties").write_text(*examples(PAGE, "properties"), encoding="utf-8")
    subprocess.run(["javac", "-cp", f"{libraries}/*", "-d", ".", "Billing.java"], cwd=directory, check=True)
    return (["java", *QUICK_START, "-cp", f"{libraries}/*:.", "shop.Billing"],
            os.environ | {"SPRING_RABBITMQ_ADDRESSES": url})


def faststream(code: str, directory: Path, url: str) -> Program:
    (directory / "main.py").write_text(code, encoding="utf-8")
    return [str(virtualenvs.python_with(FASTSTREAM)), "-u", "main.py"], os.environ | {"AMQP_URL": url}


@contextmanager
def running(program: Program, log: Path):
    command, variables = program
    with log.open("wb") as out, subprocess.Popen(command, cwd=log.parent, env=variables, stdout=out, stderr=out) as process:
        try:
            yield
        finally:
            process.kill()
            print(log.read_text(encoding="utf-8"))


@pytest.mark.long
@pytest.mark.parametrize("heading, prepare, name, printed", [
    ("NestJS", nestjs, "shipping", ["order.paid", "order.cancelled"]),
    ("Spring AMQP", spring, "billing", ["paid 42", "cancelled as late"]),
    ("FastStream", faststream, "mail", ["order.paid", "order.cancelled"])], ids=["nestjs", "spring", "faststream"])
def test_a_framework_handles_its_events_and_dead_letters_others(stage, request, tmp_path, heading, prepare, name, printed):
    def handled():
        return re.findall(r"Order 7: (.*)\n", log.read_text(encoding="utf-8"))

    pg, broker, log = stage.pg, stage.broker, tmp_path / "consumer.log"
    request.addfinalizer(lambda: broker.delete(queues=[name, f"{name}.dlq"], exchanges=[name, f"{name}.dlx"]))
    (_, sql), (_, code), *_ = blocks(section(PAGE, f"## {heading}"))
    run_sql(pg, sql + examples(PAGE)[0])
    with running(prepare(code, tmp_path, f"amqp://guest:guest@127.0.0.1:{broker.port}"), log):
        wait_until(lambda: handled() == printed, 60, "the consumer has printed both events")
        pg.execute("""SELECT outbox.alter_relay(%s, '{"event_types": null}')""", (name,))
        unknown = pg.value("SELECT outbox.emit('order.unknown', '[]')::text")
        assert [message.event_id for message in read_queue(broker, f"{name}.dlq", {unknown}, 30)] == [unknown]
    assert read_queue(broker, name, ()) == []
