"""Types of other extensions: rules use their operators, and none of their values blocks a write."""

import json

import pytest


@pytest.fixture
def pg(start_installed):
    return start_installed()


def data(pg):
    """The cast to jsonb rejects invalid JSON."""
    return [row[0] for row in pg.execute("SELECT payload::jsonb -> 'data' FROM outbox.event ORDER BY id")]


def test_rules_use_the_operators_of_types_in_other_schemas(pg):
    pg.execute("""
        CREATE SCHEMA app; CREATE SCHEMA "Ext"; CREATE EXTENSION citext; CREATE EXTENSION hstore SCHEMA "Ext";
        CREATE DOMAIN app.code AS citext;
        CREATE TABLE app.tier (k citext); INSERT INTO app.tier VALUES ('VIP')""")
    cases = [("citext", "VIP", {"condition": "k = 'vip'"}),
             ("app.code[]", "{VIP}", {"condition": "k[1] LIKE 'vi%'::citext"}),
             ('"Ext".hstore', "vip=>1", {"condition": "k ? 'vip'"}),
             ("int", "1", {"data_query": "SELECT k FROM tier WHERE k = 'vip'"})]
    for number, (kind, value, rule) in enumerate(cases):
        pg.execute(f"CREATE TABLE app.t{number} (id int PRIMARY KEY, k {kind})")
        pg.execute(f"SELECT outbox.track('app.t{number}', %s)", (json.dumps(rule),))
        pg.execute(f"INSERT INTO app.t{number} VALUES (1, %s)", (value,))
    assert [row["k"] for row in data(pg)] == ["VIP", ["VIP"], {"vip": "1"}, "VIP"]


def test_a_postgis_value_without_geojson_is_written_as_text(pg):
    if not pg.offers("postgis"):
        pytest.skip("this server lacks postgis")
    pg.execute("""
        CREATE EXTENSION postgis;
        CREATE TABLE place (id int PRIMARY KEY, name text, shape geometry, shapes geometry[]);
        INSERT INTO place SELECT id, 'old', shape, ARRAY[shape]
          FROM (VALUES (1, 'POINT(1 2)'::geometry), (2, 'CIRCULARSTRING(0 0,1 1,2 0)'), (3, ST_MakePoint('Infinity', 1)))
               AS v (id, shape);
        SELECT outbox.track('place');
        UPDATE place SET name = 'new'""")
    point, curve, infinite = data(pg)
    assert [point["shape"]] == point["shapes"] == [{"type": "Point", "coordinates": [1, 2]}]
    assert [(row["shape"], row["shapes"]) for row in (curve, infinite)] == pg.execute(
        "SELECT shape::text, shapes::text FROM place WHERE id > 1 ORDER BY id")
