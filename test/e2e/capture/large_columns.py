"""The notice of outbox.track() about very large columns."""

import json

from harness import roles

COLUMNS = "id int PRIMARY KEY, name text, packed text, external text, dropped text"
ROWS = """ALTER TABLE t ALTER external SET STORAGE EXTERNAL;
          INSERT INTO t SELECT n, repeat('x', 1500), repeat('x', 40 * 1024), repeat('x', 100 * 1024), repeat('x', 40 * 1024)
            FROM generate_series(1, 100) AS n;
          ALTER TABLE t DROP dropped"""
PACKED, EXTERNAL = (f'column "{name}" of table "t" holds about {size} kB per row'
                    for name, size in (("packed", 40), ("external", 100)))


def advice(pg, role="bob", **rule):
    notices = roles.notices(pg, role, "SELECT outbox.track('bob.t', %s)", (json.dumps(rule),))
    pg.execute("SELECT outbox.untrack('bob.t')")
    assert all(notice.severity == "NOTICE" and '"exclude"' in notice.hint for notice in notices)
    return [notice.message for notice in notices]


def test_compressed_and_external_values_count_with_their_full_size(with_roles):
    pg = with_roles
    roles.run(pg, "bob", f"CREATE TABLE t ({COLUMNS}); {ROWS}")
    assert advice(pg) == [PACKED, EXTERNAL]
    assert advice(pg, exclude=["packed"]) == advice(pg, mask={"packed": "null"}) == [EXTERNAL]
    assert advice(pg, columns=["id", "packed"]) == []
    pg.execute("DELETE FROM bob.t")
    assert advice(pg) == []


def test_only_those_who_may_see_the_statistics_of_a_column_learn_its_size(with_roles):
    pg = with_roles
    roles.run(pg, "bob", f"""CREATE TABLE t ({COLUMNS}) PARTITION BY LIST (id); CREATE TABLE empty PARTITION OF t FOR VALUES IN (0);
                             CREATE TABLE p (external text, dropped text, name text, packed text, id int NOT NULL);
                             ALTER TABLE t ATTACH PARTITION p DEFAULT; {ROWS}; GRANT TRIGGER ON t, empty, p TO ann""")
    assert advice(pg, "ann") == []
    pg.execute("GRANT SELECT (packed) ON bob.t TO ann")
    assert advice(pg, "ann") == [PACKED]
    pg.execute("ALTER TABLE bob.t ENABLE ROW LEVEL SECURITY")
    assert (advice(pg, "ann"), advice(pg)) == ([], [EXTERNAL, PACKED])
