"""Reads the argument that names a database, as psql does."""

import psycopg
from psycopg.conninfo import conninfo_to_dict


def parse(text: str) -> dict[str, str]:
    """Takes a name, a connection string or a URL. Raises ValueError, because libpq's own messages can quote a password."""
    if "=" not in text and "://" not in text and not text.startswith(("postgres:", "postgresql:")):
        return {"dbname": text} if text else {}
    try:
        given = {key: str(value) for key, value in conninfo_to_dict(text).items()}
    except (psycopg.ProgrammingError, UnicodeError):
        raise ValueError("invalid connection string; use one such as 'host=localhost dbname=app'") from None
    # libpq would take a part of such a password for the host or the port, and name it in its error.
    login, _, _ = text.partition("://")[2].rpartition("@")
    if ("@" in login or "/" in login) and any("@" in given.get(key, "") for key in ("host", "port", "dbname")):
        raise ValueError("invalid connection URL; in a name or password, write @ as %40 and / as %2F")
    return given


def defaults() -> dict[str, str]:
    """What libpq takes from its environment variables, and from the service that PGSERVICE names."""
    return {option.keyword.decode(): option.val.decode(errors="replace")
            for option in psycopg.pq.Conninfo.get_defaults() if option.val}
