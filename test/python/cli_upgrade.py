"""`outbox-relay upgrade`, and the other commands before it."""

import pytest

from harness.releases import CURRENT


@pytest.mark.core
def test_every_database_is_upgraded_although_one_is_locked(command, resting):
    for name, version in (("locked", "1.4"), ("old", "1.0")):
        resting.execute(f"CREATE DATABASE {name}")
        resting.execute(f"CREATE EXTENSION outbox_relay VERSION '{version}'", dbname=name)
    for arguments in (["status"], ["pause", "*"], ["config", "export"]):
        assert "version 1.0 of the extension. Run outbox-relay upgrade" in command.error(*arguments, "-d", "old")
    command("pause", "default", "-d", "locked")
    assert command.json("status", "-d", "locked", code=4)["destinations"][0]["state"] == "paused"
    resting.execute('ALTER DATABASE old RENAME TO "old=\x1b"')

    with resting.connect("locked") as holder, holder.transaction():
        holder.execute("LOCK outbox.relay")
        results = command.json("upgrade", "--all", "--lock-timeout=0.2", code=1)
    assert "--lock-timeout" in command.errors
    assert [tuple(row.values()) for row in results] == [
        ("locked", "failed", "1.4", "1.4"), ("old=\x1b", "upgraded", "1.0", CURRENT),
        ("postgres", "up to date", CURRENT, CURRENT), ("template1", "not installed", None, None)]
    assert "upgraded" in command("upgrade", "-d", "locked")
    assert "lacks the extension" in command.error("upgrade", "-d", "template1")
