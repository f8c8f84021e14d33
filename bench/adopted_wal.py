"""The WAL of a row with a random UUID in an adopted table, on a server that has run for two days, against the last release.

The first change of a page after a checkpoint writes the whole page. How many rows do that to the index of event IDs depends only
on the number of checkpoints that an ID stays for, and not on the rate of rows. So a low rate stands for any.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from capture_instructions import OUTBOX_ROW, OUTBOX_TABLE
from harness import releases
from harness.postgres import Postgres

ROWS_PER_CHECKPOINT = 2000
CHECKPOINTS = 2 * 24 * 12       # in two days, with the default checkpoint_timeout
SETTINGS = {"outbox_relay.databases": "none", "full_page_writes": "on", "wal_compression": "off"}
ADOPT = "SELECT outbox.adopt('item')"
ADOPT_WITHOUT_IDS = """SELECT outbox.adopt('item', '{"deduplicate": false}')"""


@contextmanager
def aged_server(model: Postgres, programs: Path) -> Iterator[Postgres]:
    pg = Postgres(model.directory.parent / "adopted-wal", programs / "pg_config", model.settings | SETTINGS)
    try:
        pg.create().start().execute("CREATE EXTENSION outbox_relay")
        pg.execute("INSERT INTO outbox.emitted SELECT gen_random_uuid(), generate_series(1, %s)",
                   (CHECKPOINTS * ROWS_PER_CHECKPOINT,))
        yield pg
    finally:
        pg.remove()


def between_checkpoints(pg: Postgres, adopt: str) -> float:
    """Bytes per row, each in a transaction of its own. The outbox table starts empty, as if its rows were deleted when sent."""
    pg.execute(f"DROP TABLE IF EXISTS item; {OUTBOX_TABLE}; {adopt}")
    pg.execute("CHECKPOINT")
    start, events = pg.execute("SELECT pg_current_wal_insert_lsn(), count(*) FROM outbox.event")[0]
    with pg.connect() as session:
        for number in range(ROWS_PER_CHECKPOINT):
            session.execute(OUTBOX_ROW, (number, number))
    written = pg.value("SELECT pg_current_wal_insert_lsn() - %s", (start,))
    assert pg.value("SELECT count(*) FROM outbox.event") - events == (ROWS_PER_CHECKPOINT if adopt else 0)
    return float(written) / ROWS_PER_CHECKPOINT


def run(model: Postgres, rounds: int) -> None:
    def measure(pg: Postgres, adopt: str) -> float:
        return median(between_checkpoints(pg, adopt) for _ in range(rounds))

    release = releases.LATEST
    with aged_server(model, releases.programs(release)) as pg:
        released = measure(pg, ADOPT)
    print(f"| Outbox table | WAL per row, bytes | Ratio to {release} |\n|---|---:|---:|")
    print(f"| Adopted in {release} | {released:,.0f} | |")
    with aged_server(model, model.bin) as pg:
        for name, adopt in ("Adopted", ADOPT), ('Adopted with `"deduplicate": false`', ADOPT_WITHOUT_IDS), ("Not adopted", ""):
            written = measure(pg, adopt)
            print(f"| {name} | {written:,.0f} | {written / released:.2f} |")
    print(flush=True)
