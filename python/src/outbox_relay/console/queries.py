"""What the pages share to query the database of the current request."""

from dataclasses import dataclass
from urllib.parse import urlencode

from flask import g, request

from outbox_relay.admin.session import PRIVILEGES, Connection, Row

PAGE_SIZE = 50
MAX_PAGE = 1_000_000
MAX_PAYLOAD = 100_000       # characters that a page shows

# An empty kind or name matches all. Each statement is planned with its values, so the planner drops those conditions.
OF_DESTINATION = "(%(kind)s = '' OR kind = %(kind)s) AND (%(name)s = '' OR name = %(name)s)"


@dataclass(frozen=True)
class Page:
    rows: list[Row]
    number: int
    has_next: bool

    def link(self, number: int) -> str:
        return link_with(page=number)


def link_with(**changes: object) -> str:
    """The current page with other values of some arguments."""
    return "?" + urlencode({**request.args.to_dict(), **changes})


def query(sql: str, **values: object) -> list[Row]:
    connection: Connection = g.connection
    return connection.execute(sql, values).fetchall()


def page_number() -> int:
    return min(max(request.args.get("page", 1, type=int), 1), MAX_PAGE)


def page_of(rows: list[Row]) -> Page:
    end = page_number() * PAGE_SIZE
    return Page(rows[end - PAGE_SIZE:end], page_number(), len(rows) > end)


def paged(sql: str, size: int = PAGE_SIZE, /, **values: object) -> Page:
    """One row more than fits tells whether there is a next page, which is cheaper than counting."""
    number = page_number()
    rows = query(f"{sql} LIMIT %(limit)s OFFSET %(offset)s", limit=size + 1, offset=(number - 1) * size, **values)
    return Page(rows[:size], number, len(rows) > size)


def arguments(*names: str) -> dict[str, str]:
    return {name: request.args.get(name, "") for name in names}


def may_use(name: str) -> bool:
    """Whether the role may call this function, or read this view, of the schema outbox. It decides only what a page offers."""
    return name in g.privileges


def read_privileges() -> None:
    if "connection" in g:
        g.privileges = {row["name"] for row in query(PRIVILEGES)}


def latest_requests(condition: str, **values: object) -> list[Row]:
    """These need a grant of their own, without which the rest of a page is still useful."""
    if not may_use("webhook_attempts"):
        return []
    return query("SELECT name, message_id, event_type, finished_at, duration, status, error, response, request_headers::text,"
                 f" left(request_body, {MAX_PAYLOAD}) AS request_body FROM outbox.webhook_attempts"
                 f" WHERE {condition} ORDER BY finished_at DESC LIMIT {PAGE_SIZE}", **values)
