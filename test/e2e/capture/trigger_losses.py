"""A tool drops, replaces or renames the triggers of a tracked table. Its owner has no privilege on the extension."""

from collections.abc import Callable

import psycopg
import pytest

from harness import node, releases
from harness.postgres import Postgres

SCHEMA = """
    CREATE ROLE app LOGIN;
    GRANT CREATE ON SCHEMA public TO app;
    SET ROLE app;
    CREATE TABLE orders (id int PRIMARY KEY, name text, card text);
    CREATE TABLE lines (order_id int, sku text);
    CREATE INDEX ON lines (order_id);
    CREATE TABLE messages (id uuid PRIMARY KEY, event_type text, payload jsonb, processed_at timestamptz);
    RESET ROLE;
    SELECT outbox.track('orders', '{"entity": "order", "exclude": ["card"]}');
"""
LISTS = """SELECT outbox.alter_rule('orders', '{"lists": {"skus": {"table": "lines", "key": "order_id", "value": "sku"}}}')"""
ROW, TRUNCATE = "!outbox_capture", "!outbox_capture_truncate"
DROP_ROW, DROP_TRUNCATE = f'DROP TRIGGER "{ROW}" ON orders', f'DROP TRIGGER "{TRUNCATE}" ON orders'
DROP_BOTH = f"{DROP_ROW}; {DROP_TRUNCATE}"
REPAIR = "SELECT outbox.alter_rule('orders', '{}')"

MakeServer = Callable[..., Postgres]


@pytest.fixture
def pg(start_installed: MakeServer) -> Postgres:
    server = start_installed(outbox_relay__databases="none")
    server.execute(SCHEMA)
    return server


def warnings_of(pg: Postgres, sql: str, user: str = "app") -> list[str]:
    found: list[str] = []
    with pg.connect(user=user) as session:
        session.add_notice_handler(lambda notice: notice.severity == "WARNING" and found.append(notice.message_primary))
        session.execute(sql)
    return found


def warning(trigger: str, fate: str = "dropped", table: str = "orders") -> str:
    return f'capture trigger "{trigger}" of table "{table}" was {fate}'


def problems(pg: Postgres, dbname: str = "postgres") -> list[str]:
    rows = pg.execute("SELECT detail FROM outbox.problems() WHERE problem = 'capture disabled'", dbname=dbname)
    return [detail for detail, in rows]


def missing(trigger: str, table: str = "orders") -> list[str]:
    return [f'a trigger is missing from 1 of the tracked or adopted tables, such as "{trigger}" on public.{table}']


def captures_by_its_rule(pg: Postgres, dbname: str = "postgres") -> bool:
    key = pg.value("INSERT INTO orders SELECT count(*), 'a', 'secret' FROM orders RETURNING id", dbname=dbname)
    newest = pg.execute("SELECT event_type, payload -> 'data' FROM outbox.event ORDER BY id DESC LIMIT 1", dbname=dbname)
    return newest == [("order.created", {"id": key, "name": "a"})]


@pytest.mark.core
def test_a_dropped_trigger_is_reported_until_the_rule_is_restored(pg: Postgres) -> None:
    for drop, triggers in ((DROP_ROW, [ROW]), (DROP_TRUNCATE, [TRUNCATE]), (DROP_BOTH, [ROW, TRUNCATE])):
        assert warnings_of(pg, drop) == [warning(trigger) for trigger in triggers]
        assert problems(pg) == missing(triggers[0])
        assert missing(triggers[0])[0] in str(pg.value("SELECT reasons FROM outbox.health()"))
        assert pg.value("SELECT status FROM outbox.health()") == "failing"
        assert warnings_of(pg, REPAIR, "postgres") == []
        assert problems(pg) == [] and captures_by_its_rule(pg)


def test_track_and_untrack_end_the_problem_for_an_owner_with_only_their_grants(pg: Postgres) -> None:
    pg.execute("GRANT USAGE ON SCHEMA outbox TO app; GRANT EXECUTE ON FUNCTION outbox.track, outbox.untrack TO app")
    pg.execute(DROP_BOTH)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=r'would publish hidden columns: \["card"\]'):
        warnings_of(pg, "SELECT outbox.track('orders')")
    assert warnings_of(pg, """SELECT outbox.track('orders', '{"entity": "orders", "include": "card"}')""") == []
    assert problems(pg) == []
    for drop in (DROP_BOTH, DROP_ROW, "SELECT"):
        pg.execute(f"SELECT outbox.track('orders'); {drop}")
        assert warnings_of(pg, "SELECT outbox.untrack('orders')") == []
        assert problems(pg) == []
        with pytest.raises(psycopg.errors.UndefinedObject):
            pg.execute("SELECT outbox.untrack('orders')")


def test_a_replaced_trigger_is_reported(pg: Postgres) -> None:
    replace = f'CREATE OR REPLACE TRIGGER "{ROW}" AFTER UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION '
    assert warnings_of(pg, replace + "outbox.capture('{}')", "postgres") == [warning(ROW, "replaced")]
    assert warnings_of(pg, replace + "suppress_redundant_updates_trigger()") == [warning(ROW, "replaced")]
    assert warnings_of(pg, DROP_ROW) == []
    assert problems(pg) == missing(ROW)


def test_a_renamed_trigger_is_reported_until_it_has_its_name_again(pg: Postgres) -> None:
    rename = f'ALTER TRIGGER "{ROW}" ON orders RENAME TO mine'
    assert warnings_of(pg, rename) == [warning(ROW, "renamed")]
    assert problems(pg) == missing(ROW)
    assert warnings_of(pg, f'ALTER TRIGGER mine ON orders RENAME TO "{ROW}"') == []
    assert problems(pg) == []
    pg.execute(rename)
    assert warnings_of(pg, "SELECT outbox.untrack('orders')", "postgres") == ['trigger "mine" still captures table "orders"']


def test_the_hint_fits_what_has_become_of_the_trigger(pg: Postgres) -> None:
    hints: list[str] = []
    with pg.connect() as session:
        session.add_notice_handler(lambda notice: hints.append(notice.message_hint))
        session.execute(f"""ALTER TRIGGER "{ROW}" ON orders RENAME TO mine; ALTER TRIGGER mine ON orders RENAME TO "{ROW}";
                            CREATE OR REPLACE TRIGGER "{ROW}" BEFORE UPDATE ON orders
                                FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()""")
    assert [hint.partition(". ")[0] for hint in hints] == [f'Rename it to "{ROW}" again.', "First drop or rename the new trigger"]
    pg.execute(f"{DROP_ROW}; {REPAIR}")
    assert problems(pg) == [] and captures_by_its_rule(pg)


def test_the_repair_hides_columns_that_may_hold_hidden_values(pg: Postgres) -> None:
    pg.execute(DROP_BOTH)
    pg.execute("ALTER TABLE orders RENAME card TO former; ALTER TABLE orders ADD card text")
    assert warnings_of(pg, REPAIR, "postgres") == []
    assert captures_by_its_rule(pg)


def test_a_hidden_name_is_remembered_across_the_repair(pg: Postgres) -> None:
    for step in ("ALTER TABLE orders DROP card", DROP_BOTH, REPAIR, "ALTER TABLE orders ADD card text"):
        pg.execute(step)
    assert captures_by_its_rule(pg)


def test_a_trigger_that_gets_a_condition_counts_as_replaced(pg: Postgres) -> None:
    replace = f"""CREATE OR REPLACE TRIGGER "{ROW}" AFTER INSERT OR UPDATE OR DELETE ON orders
                  FOR EACH ROW WHEN (false) EXECUTE FUNCTION outbox.capture('{{}}')"""
    assert warnings_of(pg, replace, "postgres") == [warning(ROW, "replaced")]
    assert problems(pg) == ["the trigger of table public.orders fires for fewer changes than its rule captures"]
    pg.execute(REPAIR)
    assert problems(pg) == []


def test_a_trigger_that_stays_disabled_is_reported_with_the_way_to_recover(pg: Postgres) -> None:
    enable = "ALTER TABLE orders ENABLE TRIGGER USER"
    for trigger in (ROW, TRUNCATE):
        disable = f'ALTER TABLE orders DISABLE TRIGGER "{trigger}"'
        assert warnings_of(pg, f"{disable}; {enable}") == []
        assert warnings_of(pg, disable) == [f'capture trigger "{trigger}" of table "orders" is disabled']
        assert problems(pg) == ["1 of the tracked or adopted tables, such as public.orders"]
        pg.execute(enable)
    pg.execute(DROP_ROW)
    assert pg.log_text().count("outbox.reconcile()") == 3


def test_the_problem_ends_when_the_table_becomes_a_partition_of_a_tracked_one(pg: Postgres) -> None:
    pg.execute(f"""{DROP_BOTH}; CREATE TABLE parent (LIKE orders INCLUDING ALL) PARTITION BY RANGE (id);
                   SELECT outbox.track('parent'); ALTER TABLE parent ATTACH PARTITION orders DEFAULT""")
    assert problems(pg) == []


def test_unrelated_ddl_does_not_wait_for_maintenance_of_the_record(pg: Postgres) -> None:
    with pg.connect() as maintenance:
        maintenance.execute("BEGIN; REINDEX TABLE outbox.lost_trigger")
        assert warnings_of(pg, "SET lock_timeout = '5s'; DROP TABLE lines") == []


def test_a_trigger_that_fires_only_for_replication_is_reported_without_any(pg: Postgres) -> None:
    pg.execute(f'ALTER TABLE orders ENABLE REPLICA TRIGGER "{ROW}"')
    assert problems(pg) == ["1 of the tracked or adopted tables, such as public.orders"]
    assert pg.value("SELECT status FROM outbox.health()") == "degraded"
    pg.execute("SELECT pg_replication_origin_create('another_tool')")
    assert problems(pg) == []


def test_a_cascade_is_reported_and_a_manual_trigger_leaves_no_problem(pg: Postgres) -> None:
    pg.execute("SELECT outbox.untrack('orders')")
    for trigger, expected in (("mine", []), (ROW, missing(ROW))):
        pg.execute(f"""CREATE FUNCTION is_on() RETURNS bool RETURN true;
                       CREATE TRIGGER "{trigger}" AFTER INSERT ON orders FOR EACH ROW WHEN (is_on())
                           EXECUTE FUNCTION outbox.capture('{{}}')""")
        assert warnings_of(pg, "DROP FUNCTION is_on CASCADE", "postgres") == [warning(trigger)]
        assert problems(pg) == expected


def test_the_triggers_of_a_list_are_reported(pg: Postgres) -> None:
    pg.execute(LISTS)
    for trigger in ("!outbox_list_orders", "!outbox_lists_truncate"):
        assert warnings_of(pg, f'DROP TRIGGER "{trigger}" ON lines') == [warning(trigger, table="lines")]
        assert problems(pg) == ["the lists of table public.orders do not match the triggers on their tables"]
        assert pg.value("SELECT status FROM outbox.health()") == "failing"
        pg.execute(REPAIR)
        assert problems(pg) == []
    pg.execute(f'{DROP_BOTH}; DROP TRIGGER "!outbox_list_orders" ON lines; {REPAIR}')
    pg.execute("INSERT INTO orders VALUES (1); INSERT INTO lines VALUES (1, 'a')")
    assert pg.execute("SELECT payload -> 'data' -> 'skus' FROM outbox.event") == [(["a"],)]
    assert warnings_of(pg, "DROP TABLE orders") == [] and problems(pg) == []


def test_the_triggers_of_an_adopted_table_are_reported(pg: Postgres) -> None:
    send, mark = "!outbox_adopt", "~outbox_adopt_mark"
    for triggers in ([send], [mark], [send, mark]):
        for ending, triggers_left in (("adopt", 2), ("untrack", 0)):
            pg.execute("SELECT outbox.adopt('messages')")
            drop = "; ".join(f'DROP TRIGGER "{trigger}" ON messages' for trigger in triggers)
            assert warnings_of(pg, drop) == [warning(trigger, table="messages") for trigger in triggers]
            assert problems(pg) == missing(triggers[0], "messages")
            assert warnings_of(pg, f"SELECT outbox.{ending}('messages')", "postgres") == []
            assert problems(pg) == []
            assert pg.value("SELECT count(*) FROM pg_trigger WHERE tgrelid = 'messages'::regclass") == triggers_left


def test_a_partitioned_table_is_reported_once_and_its_partitions_may_go(pg: Postgres) -> None:
    pg.execute("CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY LIST (id); SELECT outbox.track('parts');"
               + "".join(f"CREATE TABLE part_{i} PARTITION OF parts FOR VALUES IN ({i});" for i in range(3)))
    assert warnings_of(pg, "ALTER TABLE parts DETACH PARTITION part_0; DROP TABLE part_1", "postgres") == []
    assert warnings_of(pg, f'DROP TRIGGER "{ROW}" ON parts', "postgres") == [warning(ROW, table="parts")]
    assert problems(pg) == missing(ROW, "parts")


def test_no_problem_remains_of_a_recreated_trigger_a_rollback_or_a_dropped_table(pg: Postgres) -> None:
    create = pg.value("SELECT string_agg(pg_get_triggerdef(oid), '; ') FROM pg_trigger WHERE tgrelid = 'orders'::regclass")
    rolled_back = f"BEGIN; SAVEPOINT s; {DROP_BOTH}; ROLLBACK TO s; COMMIT"
    for transactions in ([f"{DROP_BOTH}; {create}"], [DROP_BOTH, create], [rolled_back]):
        for transaction in transactions:
            pg.execute(transaction)
        assert problems(pg) == [] and captures_by_its_rule(pg)
    assert warnings_of(pg, create.replace("CREATE", "CREATE OR REPLACE"), "postgres") == []
    pg.execute(DROP_ROW)
    assert problems(pg) == missing(ROW)
    assert warnings_of(pg, "DROP TABLE orders") == []
    assert problems(pg) == [] and pg.execute("TABLE outbox.lost_trigger") == []


def test_a_clean_restore_leaves_no_problem_and_a_dump_keeps_one(pg: Postgres) -> None:
    dump = pg.directory / "dump"
    for selection in (["--table", "orders"], []):
        pg.run_client("pg_dump", "--format=custom", "--file", dump, *selection)
        pg.run_client("pg_restore", "--clean", "--exit-on-error", "--dbname=postgres", dump)
        assert problems(pg) == [] and captures_by_its_rule(pg)
    assert "capture trigger" not in pg.log_text()

    pg.execute(DROP_BOTH)
    pg.execute("CREATE DATABASE copy")
    pg.run_client("pg_dump", "--format=custom", "--file", dump)
    pg.run_client("pg_restore", "--exit-on-error", "--dbname=copy", dump)
    assert problems(pg, "copy") == missing(ROW)
    pg.execute(REPAIR, dbname="copy")
    assert problems(pg, "copy") == [] and captures_by_its_rule(pg, "copy")


@pytest.mark.parametrize("release", ["1.0", "1.3"])
def test_the_update_finds_a_loss_that_the_release_could_not_record(make_server: MakeServer, release: str) -> None:
    pg = make_server(outbox_relay__databases="none").start()
    with releases.as_released(releases.install_catalog(pg, release)) as session:
        session.execute(SCHEMA.partition("SELECT outbox.track")[0])
        releases.track_manually(session, "orders", {"entity": "order", "exclude": ["card"]})
        # Today's library would record the loss.
        session.execute("""WITH lost AS (DELETE FROM pg_trigger WHERE tgname = %s RETURNING oid)
                           DELETE FROM pg_depend WHERE objid IN (TABLE lost)""", (ROW,))
    releases.update(pg)
    assert problems(pg) == missing(ROW)
    assert "is missing" in pg.value("SELECT reason FROM outbox.track_schema('public') WHERE target = 'orders'::regclass")
    pg.execute(REPAIR)
    assert problems(pg) == [] and captures_by_its_rule(pg)


UPDATE_SCHEMA = """async ({port, schemaGenerator}) => {
    const {EntitySchema, MikroORM} = require('@mikro-orm/postgresql');
    const text = {type: 'text', nullable: true};
    const properties = {id: {type: 'integer', primary: true, autoincrement: false}, name: text, card: text};
    const orm = await MikroORM.init({host: '127.0.0.1', port, user: 'app', dbName: 'postgres', schemaGenerator,
                                     entities: [new EntitySchema({name: 'Order', tableName: 'orders', properties})]});
    await orm.schema.update({dropTables: false});
    await orm.close();
    return null;
}"""


@pytest.mark.long
def test_mikroorm_drops_the_row_trigger_unless_it_ignores_triggers(pg: Postgres) -> None:
    def update_schema(**options: object) -> None:
        node.call(UPDATE_SCHEMA, {"port": pg.port, "schemaGenerator": {"ignoreSchema": ["outbox"], **options}}, node.MIKRO_ORM)

    update_schema(ignoreTriggers=True)
    assert problems(pg) == [] and captures_by_its_rule(pg)
    update_schema()
    assert not captures_by_its_rule(pg)
    assert problems(pg) == missing(ROW)
    assert f"WARNING:  {warning(ROW)}" in pg.log_text()
    pg.execute(REPAIR)
    assert problems(pg) == [] and captures_by_its_rule(pg)
