"""A transform that tests can make fail, for the events of handlers.emit()."""

from harness import handlers

# A row in app.trap is SQL to run first for the events of its key. An event whose "n" is divisible by 5 is skipped.
# The results of app.parts differ with every call, so a test sees whether it was called again.
SCHEMA = handlers.SCHEMA + """
    SET ROLE app;
    CREATE FUNCTION shape(event jsonb, destination text) RETURNS jsonb LANGUAGE plpgsql AS $$
    DECLARE
        n int := event #>> '{payload,n}';
        statement text := (SELECT t.statement FROM app.trap AS t WHERE key IN (event ->> 'entity_id', destination));
    BEGIN
        IF statement IS NOT NULL THEN
            EXECUTE statement USING event;
        END IF;
        RETURN CASE WHEN n % 5 <> 0 THEN jsonb_build_object('key', event ->> 'entity_id', 'n', n, 'to', destination) END;
    END $$;
    CREATE FUNCTION parts(event jsonb, destination text) RETURNS SETOF jsonb LANGUAGE sql AS $$
        SELECT body || jsonb_build_object('part', part, 'random', random())
          FROM app.shape(event, destination) AS body, generate_series(1, (body ->> 'n')::int % 5) AS part
    $$;
    RESET ROLE;
"""
# The first call in a worker also loads PL/pgSQL, which can take longer than the default timeout on a busy machine.
SHAPE = {"transform": "app.shape", "role": "app", "transform_timeout": 5000}
PARTS = SHAPE | {"transform": "app.parts"}


def by_key(bodies, *fields):
    """The values of the fields in order of arrival, without duplicates."""
    seen = {}
    for body in bodies:
        seen.setdefault(body["key"], {})[tuple(body[field] for field in fields)] = True
    return {key: list(values) for key, values in seen.items()}


def shaped(keys, per_key):
    return {str(key): [(n,) for n in range(1, per_key + 1) if n % 5] for key in keys}


def in_parts(keys, per_key):
    return {str(key): [(n, part) for n in range(1, per_key + 1) for part in range(1, n % 5 + 1)] for key in keys}
