"""Generated columns that are computed when they are read, from PostgreSQL 18 on: a trigger is not given their values."""

import pytest


@pytest.fixture
def priced(stage):
    if stage.pg.version_number() < 180000:
        pytest.skip("this server has none")
    stage.pg.execute("CREATE TABLE priced (id int PRIMARY KEY, a int, b int, total int GENERATED ALWAYS AS (a * b) VIRTUAL)")
    return stage.pg


def test_they_are_left_out(priced):
    priced.execute("SELECT outbox.track('priced')")
    priced.execute("INSERT INTO priced VALUES (1, 2, 3)")
    assert priced.value("SELECT payload -> 'data' FROM outbox.event") == {"id": 1, "a": 2, "b": 3}
