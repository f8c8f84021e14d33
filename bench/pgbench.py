"""What capture costs under concurrency: pgbench's TPC-B with its three updated tables tracked, and fsync on."""

import re
import subprocess
from collections import defaultdict
from pathlib import Path
from statistics import median

from harness.postgres import Postgres

HERE = Path(__file__).parent
SCALE, CLIENTS, SECONDS, TURNS = 10, 8, 2, 3
TABLES = {"pgbench_accounts": "aid", "pgbench_tellers": "tid", "pgbench_branches": "bid"}

# It writes the same events to the outbox table of classic_outbox.sql.
PLPGSQL = """
    CREATE FUNCTION update_event() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE
        data jsonb := to_jsonb(NEW);
        previous jsonb := (SELECT jsonb_object_agg(key, value) FROM jsonb_each(to_jsonb(OLD)) WHERE data -> key <> value);
    BEGIN
        INSERT INTO classic_outbox (event_type, entity_type, entity_id, payload)
        SELECT TG_TABLE_NAME || '.updated', TG_TABLE_NAME, data ->> TG_ARGV[0],
               jsonb_build_object('data', data, 'previous_attributes', previous)
         WHERE previous IS NOT NULL;
        RETURN NULL;
    END
    $$;"""

# The relay is paused, so the figures are the cost of capture alone.
PAUSED_RELAY = """
    CREATE EXTENSION outbox_relay;
    CREATE FUNCTION ignore(event jsonb) RETURNS void LANGUAGE sql AS '';
    SELECT outbox.create_relay('paused', '{"handler": "public.ignore"}');
    SELECT outbox.pause_destination('relay', 'paused');"""

# Each side has a database.
SIDES = {
    "untracked": "",
    "outbox_relay": PAUSED_RELAY + "".join(f"SELECT outbox.track('{table}');" for table in TABLES),
    "plpgsql": (HERE / "classic_outbox.sql").read_text(encoding="utf-8") + PLPGSQL + "".join(
        f"CREATE TRIGGER capture AFTER UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION update_event('{key}');"
        for table, key in TABLES.items()),
}
EVENTS = {"outbox_relay": "outbox.event", "plpgsql": "classic_outbox"}


def pgbench(pg: Postgres, side: str, *options: str) -> str:
    command = [str(pg.bin / "pgbench"), *options, pg.dsn(f"tpcb_{side}")]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def rate(pg: Postgres, side: str, protocol: str) -> float:
    output = pgbench(pg, side, "-n", "-M", protocol, f"-c{CLIENTS}", "-j2", f"-T{SECONDS}")
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def run(pg: Postgres, rounds: int) -> None:
    for side, script in SIDES.items():
        pg.execute(f"CREATE DATABASE tpcb_{side}")
        pgbench(pg, side, "-i", f"-s{SCALE}")
        pg.execute(script, dbname=f"tpcb_{side}")
    pg.set(fsync="on")
    pg.execute("CHECKPOINT")
    print(f"TPC-B at scale {SCALE} with {CLIENTS} clients and fsync on; medians of {rounds * TURNS} alternating runs\n")
    print("| protocol | untracked | outbox_relay | ratio | PL/pgSQL | ratio |\n|---|---|---|---|---|---|")
    for protocol in ("simple", "prepared"):
        rates: dict[str, list[float]] = defaultdict(list)
        for _ in range(rounds * TURNS):
            for side in SIDES:
                rates[side].append(rate(pg, side, protocol))
        cells = [f"{median(rates[side]):,.0f} tps | {median(a / b for a, b in zip(rates[side], rates['untracked'])):.2f}"
                 for side in EVENTS]
        print(f"| {protocol} | {median(rates['untracked']):,.0f} tps | {' | '.join(cells)} |", flush=True)
    pg.set(fsync="off")
    for side, log in EVENTS.items():
        if not pg.execute(f"SELECT (SELECT count(*) FROM {log}) = 3 * count(*) FROM pgbench_history WHERE delta <> 0",
                          dbname=f"tpcb_{side}")[0][0]:
            raise SystemExit(f"{side} did not write three events per transaction")
