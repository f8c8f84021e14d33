"""The real Rails, Spring with Hibernate, and SQLAlchemy name their users with the manual's recipes.

Each program in test/recipes takes a number of rounds, a title and the users, who all write at once. In a round, a user inserts
three issues as their author, updates them twice in bulk, and deletes them.
"""

import os
import subprocess
from functools import partial
from pathlib import Path

import pytest

from harness import build, virtualenvs
from harness.kafka_cluster import QUICK_START, maven_libraries
from harness.pages import blocks, run_sql, section
from harness.pgbouncer import pgbouncer
from harness.rails import ruby_with_rails
from harness.waiting import wait_until

PAGE = "how-to/frameworks.md"
PROGRAMS = build.SOURCE / "test/recipes"
SPRING_BOOT = "4.0.0"
SQLALCHEMY = ["SQLAlchemy==2.0.44", "psycopg==3.2.12", "psycopg2-binary==2.9.11"]
ROUNDS, EVENTS_PER_ROUND = 25, 12
USERS = ["", "1", "2", "3", "ann+shop@example.com", "Zoë O'Neil", "100%", "*/ /*user_id='eve'*/"]      # the first is not logged in
TITLE = "\\' /*user_id='eve'*/ $$ --\\"


def recipe(heading: str) -> list[str]:
    return [code for _, code in blocks(section(PAGE, f"### {heading}"))]


def rails(directory: Path, port: int) -> list:
    (directory / "recipe.rb").write_text(*recipe("With Rails"), encoding="utf-8")
    return ["env", "RAILS_ENV=production", f"DATABASE_URL=postgresql://app@127.0.0.1:{port}/postgres?pool={len(USERS) + 1}",
            *ruby_with_rails(), PROGRAMS / "shop.rb"]


def spring(directory: Path, port: int) -> list:
    libraries = maven_libraries(f"spring-jpa-{SPRING_BOOT}", PROGRAMS / "hibernate.xml", boot=SPRING_BOOT)
    for name, code in zip(("UserTag.java", "application.properties"), recipe("With Spring and Hibernate"), strict=True):
        (directory / name).write_text(code, encoding="utf-8")
    subprocess.run(["javac", "-cp", f"{libraries}/*", "-d", ".", "UserTag.java", PROGRAMS / "Shop.java"], cwd=directory, check=True)
    return ["java", *QUICK_START, "-cp", f"{libraries}/*:/usr/share/java/postgresql.jar:.",
            f"-Dspring.datasource.url=jdbc:postgresql://127.0.0.1:{port}/postgres?user=app",
            "-Dspring.datasource.hikari.maximum-pool-size=2", "-Dspring.jpa.properties.hibernate.jdbc.batch_size=10", "shop.Shop"]


def sqlalchemy(driver: str, directory: Path, port: int) -> list:
    (directory / "recipe.py").write_text(*recipe("With SQLAlchemy"), encoding="utf-8")
    return ["env", f"DATABASE_URL=postgresql+{driver}://app@127.0.0.1:{port}/postgres", virtualenvs.python_with(SQLALCHEMY),
            PROGRAMS / "shop.py"]


# The drivers that prepare statements connect directly, because Debian 12's PgBouncer cannot carry those.
@pytest.mark.long
@pytest.mark.parametrize("prepare, is_pooled", [
    (rails, True), (spring, False), (partial(sqlalchemy, "psycopg2"), True), (partial(sqlalchemy, "psycopg"), False)],
    ids=["rails", "spring", "sqlalchemy-psycopg2", "sqlalchemy-psycopg"])
def test_every_event_of_concurrent_users_names_the_right_one(brokerless, tmp_path, note, prepare, is_pooled):
    pg = brokerless
    run_sql(pg, blocks(section(PAGE, "## Name the user in a comment"))[0][1])
    wait_until(lambda: pg.value("SHOW outbox_relay.initiator_tag"), what="the server has reloaded")
    pg.execute("""CREATE TABLE issues (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), author text, title text);
                  SELECT outbox.track('issues'); CREATE ROLE app LOGIN; GRANT ALL ON issues TO app""")
    with pgbouncer(pg, "app", pool_size=2) as port:
        subprocess.run([*prepare(tmp_path, port if is_pooled else pg.port), str(ROUNDS), TITLE, *USERS],
                       cwd=tmp_path, env=os.environ | {"LC_ALL": "C.UTF-8"}, check=True)
    counts = pg.execute("SELECT payload -> 'data' ->> 'author', initiator_id, count(*) FROM outbox.event GROUP BY 1, 2")
    assert set(counts) == {(user, user or None, ROUNDS * EVENTS_PER_ROUND) for user in USERS}
    turns = pg.value("""SELECT count(*) FROM (SELECT initiator_id <> lag(initiator_id) OVER (ORDER BY id) AS is_turn
                                                FROM outbox.event) AS events WHERE is_turn""")
    assert turns > len(USERS)
    note(f"{sum(count for *_, count in counts)} events have the right user, who changed {turns} times")
