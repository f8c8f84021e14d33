"""The search for tags in a query string, against the server's lexer."""

import pytest

from harness.tagged_sql import TaggedSql


@pytest.mark.parametrize("standard_strings", ["on", "off"])
def test_a_tag_counts_exactly_where_the_server_sees_a_comment(server, fuzzing, note, standard_strings):
    if standard_strings == "off" and server.version_number() >= 190000:
        pytest.skip("PostgreSQL 19 has only standard strings")
    with server.connect(options=f"-c standard_conforming_strings={standard_strings}") as session:
        queries = TaggedSql(session)
        while fuzzing.goes_on():
            queries.check_one(fuzzing.rng)
    assert len(queries.places) == 4
    note(f"tags by place: {dict(queries.places)}")
