"""Checks captured events against outbox.event_schema() with python-jsonschema."""

import json

from jsonschema import Draft7Validator, FormatChecker


def validator(pg, event_type, version=None):
    schema = pg.value("SELECT outbox.event_schema(%s, %s::int)", (event_type, version))
    Draft7Validator.check_schema(schema)
    return Draft7Validator(schema, format_checker=FormatChecker())


def validate_log(pg):
    """Returns the number of events. Integers are cut to a length that Python reads."""
    count = 0
    for event_type, payloads in pg.execute("SELECT event_type, array_agg(payload::text) FROM outbox.event GROUP BY 1"):
        checker = validator(pg, event_type)
        for payload in payloads:
            checker.validate(json.loads(payload, parse_int=lambda digits: int(digits[:100])))
        count += len(payloads)
    return count
