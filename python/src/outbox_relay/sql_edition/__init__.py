"""The SQL edition: outbox.track() and outbox.emit() for a server that cannot load the extension."""

from importlib.resources import files


def script() -> str:
    """One SQL statement that installs or updates it. Execute it without parameters, as the owner of the database."""
    parts = sorted((part for part in files(__name__).iterdir() if part.name.endswith(".sql")), key=lambda part: part.name)
    return "".join(part.read_text(encoding="utf-8") for part in parts)
