"""These tests need a server with assertions: `bash test/run discard`."""

import pytest


@pytest.fixture
def discarding(brokerless):
    """discarding(setup): runs the setup, and returns a session that discards its caches at every chance.

    A statement then takes up to a second, so the setup comes first.
    """
    sessions = []

    def start(setup):
        brokerless.execute(setup)
        sessions.append(brokerless.connect())
        sessions[-1].execute("SET debug_discard_caches = 1")
        return sessions[-1]

    yield start
    for session in sessions:
        session.close()
