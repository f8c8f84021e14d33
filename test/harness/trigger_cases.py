"""Tables, rules and writes on which a PL/pgSQL trigger must agree with the native one."""

ISSUES = """(id int PRIMARY KEY, name text, secret text, point numeric, doc json, tags int[], deleted_at timestamptz,
             workspace_id uuid, project_id int, initiator_id text, editor text)"""
ISSUE_CHANGES = r"""
    INSERT INTO {0} VALUES (1, 'a "b"', 's', 1.0, NULL, '{{1}}', NULL, md5('w')::uuid, 7, 'ann', NULL);
    INSERT INTO {0} (id, doc) VALUES (2, '["\u0000", "\ud834", "\/u0000", "\\u0000", "\//"]');
    UPDATE {0} SET name = name; UPDATE {0} SET secret = 't'; UPDATE {0} SET point = 1.00; UPDATE {0} SET editor = 'bob';
    SET app.kind = 'SYSTEM.IMPORT'; SET app.person = 'cy'; UPDATE {0} SET name = 'both', editor = 'dan';
    UPDATE {0} SET doc = 'null' WHERE id = 1; UPDATE {0} SET doc = NULL; UPDATE {0} SET tags = '[0:0]={{1}}';
    UPDATE {0} SET deleted_at = '2025-01-01'; UPDATE {0} SET name = 'gone'; UPDATE {0} SET deleted_at = NULL WHERE id = 2;
    UPDATE {0} SET id = 3 WHERE id = 2; DELETE FROM {0}; TRUNCATE {0};
    SET app.person = ''; SET outbox.initiator_anonymous = 'Y'; INSERT INTO {0} (id, initiator_id) VALUES (5, 'ann');
    SET app.kind = 'USER'; INSERT INTO {0} (id, initiator_id) VALUES (7, 'ann');
    SET app.kind = ''; INSERT INTO {0} (id, initiator_id) VALUES (6, 'ann');
    RESET outbox.initiator_anonymous; INSERT INTO {0} (id) VALUES (4)
"""
RULES = [
    {},
    {"exclude": ["secret"], "initiator_id": ["editor", "initiator_id"], "initiator_type_setting": "app.kind"},
    {"ignore": ["editor", "doc", "deleted_at"], "initiator_id_setting": "app.person", "exclude": ["secret"]},
    {"ignore": [], "initiator_id": None, "initiator_id_setting": "app.person"},
    {"initiator_id_setting": ["app.unset", "app.person", "app.kind"], "initiator_type_setting": ["app.kind", "app.person"]},
    {"initiator_id_setting": None, "initiator_type_setting": ["app.kind"]},
    {"entity": "work.item", "exclude": ["id", "deleted_at", "workspace_id", "doc"], "initiator_id": "editor"},
    {"soft_delete": None, "workspace_id": None, "project_id": None, "initiator_id": None, "exclude": None},
    {"soft_delete": "editor", "workspace_id": "name", "project_id": "deleted_at", "entity_id": ["id"], "exclude": []},
]

TIMES = ["2024-01-01", "1970-01-01", "1970-01-02", "1970-01-02 12:00", "1970-01-03", "2999-01-01", "infinity", "0044-03-15 BC"]
SOFT_DELETE_COLUMNS = {
    "timestamptz": [None, *TIMES], "timestamp": [None, *TIMES], "date": [None, "5874896-01-01", *TIMES],
    "timestamptz NOT NULL": TIMES[:2], "date DEFAULT 'infinity'": [None, "infinity", "2024-01-01"],
    "boolean": [None, "f", "t"], "boolean NOT NULL DEFAULT false": ["f", "t"], "boolean DEFAULT true": [None, "f", "t"],
    "bigint NOT NULL DEFAULT 0": ["0", "10", "-1"], "smallint DEFAULT '0'": ["0", "1"], "int DEFAULT 1": ["0", "1"],
    "int DEFAULT 0 + 1": ["0", "1"], "numeric(4, 2) DEFAULT 0.0": ["0", "0.01", "NaN"], "float8": ["-0", "1e-300", "Infinity"],
    "uuid": [None, "0" * 32, "f" * 32], "text": [None, "", "0", "2024-01-01"], "flag": ["f", "t"], "raised_flag": ["f", "t"],
}
