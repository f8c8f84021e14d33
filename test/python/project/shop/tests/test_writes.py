"""initiator() names each write, and changes nothing else about it."""

import io
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from uuid import UUID

from django.contrib.auth.models import Group
from django.core.exceptions import ImproperlyConfigured
from django.db import DataError, IntegrityError, InternalError, OperationalError, connection, connections, transaction
from django.db.backends.postgresql.psycopg_any import is_psycopg3, sql
from django.db.models import Count, Exists, Func, IntegerField, OuterRef, Sum, Value
from django.test.utils import CaptureQueriesContext

from outbox_relay.django import initiator
from outbox_relay.django.statements import Effect, effect_of
from outbox_relay.django.testing import captured_events
from shop.models import Cart, Item
from shop.tests.base import CommittingTestCase, execute

INSERT = "INSERT INTO shop_item (name) VALUES (%s)"
ANY_INSERT = "INSERT INTO shop_item (name) VALUES (random())"


def in_thread(function):
    """Returns the function's result from another thread, and thus from another connection."""
    def run():
        try:
            return function()
        finally:
            connections.close_all()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(run).result()


def committed_names():
    return in_thread(lambda: sorted(Item.objects.values_list("name", flat=True)))


class AttributionTests(CommittingTestCase):
    databases = {"default", "other", "sqlite"}

    def test_the_orm_names_the_initiator_with_and_without_a_transaction(self):
        for block in (nullcontext, transaction.atomic):
            with self.subTest(block.__name__), self.assertInitiators(["7"] * 12), initiator(7), block():
                item = Item.objects.create(name="a")
                item.name = "b"
                item.save()
                more = Item.objects.bulk_create([Item(name="c"), Item(name="d")])
                Item.objects.update(checked=True)
                Item.objects.bulk_update(more, ["checked"])
                Item.objects.all().delete()

    def test_raw_sql_names_the_initiator_wherever_it_hides_its_write(self):
        execute(f"CREATE OR REPLACE FUNCTION add_item(int) RETURNS int LANGUAGE sql AS '{ANY_INSERT} RETURNING 1'")
        for statement in [
                f"WITH added AS ({ANY_INSERT} RETURNING id) SELECT * FROM added", f"/* why */ -- and why\n {ANY_INSERT.lower()}",
                "SELECT add_item(1)", 'SELECT "public"."add_item" (1)', "(SELECT count(*) FROM add_item(1))",
                r"SELECT '--', E'\'--', $x$'$x$, add_item(1), ''", "VALUES (add_item(1))", f"EXPLAIN ANALYZE {ANY_INSERT}",
                "INSERT INTO shop_item (name) VALUES ('; commit' || random())", "TRUNCATE shop_cart",
                "MERGE INTO shop_item USING (SELECT) AS s ON false WHEN NOT MATCHED THEN INSERT (name) VALUES (random())",
                ANY_INSERT.encode(), sql.SQL("INSERT INTO {} (name) VALUES (random())").format(sql.Identifier("shop_item"))]:
            for block in (nullcontext, transaction.atomic):
                with self.subTest(statement, block=block.__name__), self.assertInitiators(["7"]), initiator(7), block():
                    execute(statement)

    def test_a_function_can_write_through_a_server_side_cursor(self):
        execute(f"CREATE OR REPLACE FUNCTION add_item(int) RETURNS int LANGUAGE sql AS '{ANY_INSERT} RETURNING 1'")
        Cart.objects.create(total=1)
        carts = Cart.objects.annotate(added=Func("total", function="add_item", output_field=IntegerField()))
        with self.assertInitiators(["7"]), initiator(7), transaction.atomic():
            self.assertEqual([cart.added for cart in carts.iterator()], [1])

    def test_a_server_side_cursor_raises_the_same_error_as_without_an_initiator(self):
        Cart.objects.create(total=0)
        errors = []
        for block in (nullcontext(), initiator(7)):
            with block, self.assertRaises(Exception) as raised:
                list(Cart.objects.annotate(logarithm=Func("total", function="log10", output_field=IntegerField())).iterator())
            errors.append(type(raised.exception))
        self.assertIs(*errors)

    def test_an_abandoned_generator_does_not_restore_its_initiator_elsewhere(self):
        def paused():
            with initiator(3):
                yield

        with initiator(1):
            generator = paused()
            next(generator)
        with self.assertInitiators(["2"]), initiator(2):
            del generator
            execute(ANY_INSERT)

    def test_another_execute_wrapper_can_retry_a_failed_write(self):
        def retry(run, statement, *arguments):
            try:
                return run(statement, *arguments)
            except DataError:
                return run(ANY_INSERT, *arguments)

        with self.assertInitiators(["7"]), initiator(7), connection.execute_wrapper(retry):
            execute("INSERT INTO shop_item (name) VALUES (1 / 0)")

    def test_a_write_works_in_pipeline_mode(self):
        connection.ensure_connection()
        with initiator(7), connection.connection.pipeline() if is_psycopg3 else nullcontext():
            execute(ANY_INSERT)
        self.assertEqual(Item.objects.count(), 1)

    def test_copy_takes_its_initiator_from_set_local(self):
        with self.assertInitiators(["7", "8"]), initiator(7), transaction.atomic(), connection.cursor() as cursor:
            execute(ANY_INSERT)
            cursor.execute("SET LOCAL outbox.initiator_id = '8'")
            if is_psycopg3:
                with cursor.copy("COPY shop_item (name) FROM STDIN") as copy:
                    copy.write("a\n")
            else:
                cursor.copy_expert("COPY shop_item (name) FROM STDIN", io.StringIO("a\n"))

    def test_an_id_stays_text(self):
        for value in ["'; DROP TABLE shop_item; --", "\\'; SELECT 1/0; --", "%s %(x)s 100%", "$1 $$", 'a, "b"', "DEFAULT", " é😀\n",
                      "x" * 5000, 0, UUID(int=1)]:
            for block in (nullcontext, transaction.atomic):
                with self.subTest(value, block=block.__name__), self.assertInitiators([str(value)]), initiator(value), block():
                    execute(ANY_INSERT)

    def test_an_id_that_postgresql_cannot_store_fails_the_write(self):
        with self.assertRaises((DataError, ValueError)), initiator("a\0b"):
            Item.objects.create(name="a")
        Item.objects.create(name="b")
        self.assertEqual(committed_names(), ["b"])

    def test_blocks_nest_and_end_inside_one_transaction(self):
        with captured_events() as events, transaction.atomic():
            with initiator("ann"):
                with initiator(initiator_type="SYSTEM.IMPORT"):
                    execute(ANY_INSERT)
                execute(ANY_INSERT)
            execute(ANY_INSERT)
        self.assertEqual([(event.initiator_id, event.initiator_type) for event in events],
                         [(None, "SYSTEM.IMPORT"), ("ann", "USER"), (None, "USER")])

    def test_a_system_type_without_an_id_names_no_user_and_other_writes_keep_the_column(self):
        execute("SELECT outbox.alter_rule('shop_item', '{\"initiator_id\": \"name\"}')")
        self.addCleanup(execute, "SELECT outbox.alter_rule('shop_item', '{\"initiator_id\": null}')")
        for block in (nullcontext, transaction.atomic):
            with self.subTest(block.__name__), self.assertInitiators(["ann", None, "ann", "ann", "ann"]), block():
                Item.objects.create(name="ann")
                with initiator(None, "SYSTEM.AUTOMATION"):
                    Item.objects.update(checked=True)
                    with initiator():
                        Item.objects.update(checked=False)
                    with initiator(None, "API"):
                        Item.objects.update(checked=True)
                Item.objects.all().delete()

    def test_a_rollback_to_a_savepoint_neither_loses_nor_revives_an_initiator(self):
        def write_and_roll_back():
            with transaction.atomic():
                execute(ANY_INSERT)
                transaction.set_rollback(True)

        with self.assertInitiators(["ann", None]), transaction.atomic():
            with initiator("ann"):
                write_and_roll_back()
                execute(ANY_INSERT)
            write_and_roll_back()
            execute(ANY_INSERT)

    def test_rule_sql_that_runs_at_commit_sees_the_setting(self):
        for block in (nullcontext, transaction.atomic):
            with self.subTest(block.__name__):
                with captured_events() as events, block(), initiator("ann"):
                    Cart.objects.create(total=1)
                self.assertEqual([(event.initiator_id, event.payload["data"]["setting"]) for event in events], [("ann", "ann")])

    def test_the_setting_does_not_outlive_its_transaction(self):
        for block in (nullcontext, transaction.atomic):
            with initiator("ann", "IMPORT"), block():
                execute(ANY_INSERT)
            self.assertEqual(execute("SELECT current_setting('outbox.initiator_id'), current_setting('outbox.initiator_type')"),
                             [("", "")])

    def test_every_postgresql_database_gets_the_initiator_and_others_are_left_alone(self):
        with self.assertInitiators(["7"]), self.assertInitiators(["7"], "other"), initiator(7), transaction.atomic():
            for alias in self.databases:
                Item.objects.using(alias).create(name="a")
        self.assertEqual(connections["sqlite"].execute_wrappers, [])

    def test_another_thread_does_not_inherit_the_initiator(self):
        with self.assertInitiators([None]), initiator(7):
            in_thread(lambda: execute(ANY_INSERT))

    def test_a_connection_can_open_inside_another_execute_wrapper(self):
        def write_twice():
            with connection.execute_wrapper(lambda run, *arguments: run(*arguments)):
                execute(ANY_INSERT)
            connection.close()
            with initiator(7):
                execute(ANY_INSERT)
            return list(connection.execute_wrappers)

        with self.assertInitiators([None, "7"]):
            self.assertEqual(in_thread(write_twice), [])

    def test_a_missing_app_is_reported(self):
        with self.settings(INSTALLED_APPS=["shop"]), self.assertRaisesMessage(ImproperlyConfigured, "INSTALLED_APPS"), initiator(7):
            pass


class TransactionTests(CommittingTestCase):
    def test_an_autocommit_write_is_committed_when_it_returns(self):
        with initiator(7):
            Item.objects.create(name="a")
            self.assertEqual(committed_names(), ["a"])

    def test_an_open_transaction_is_not_committed(self):
        def manual_mode(name):
            transaction.set_autocommit(False)
            execute(INSERT, [name])
            self.assertNotIn(name, committed_names())
            transaction.commit()
            transaction.set_autocommit(True)

        def raw_begin(name):
            execute("BEGIN")
            execute(INSERT, [name])
            self.assertNotIn(name, committed_names())
            execute("COMMIT")

        for write in (manual_mode, raw_begin):
            with self.subTest(write.__name__), self.assertInitiators(["7"]), initiator(7):
                write(write.__name__)

    def test_a_failed_write_raises_its_error_and_leaves_autocommit_working(self):
        Item.objects.create(name="a")
        with initiator(7):
            with self.assertRaisesMessage(IntegrityError, "unique"):
                Item.objects.create(name="a")
            with self.assertRaisesMessage(IntegrityError, "foreign key"):   # deferred, so COMMIT raises it
                Item.objects.create(name="b", parent_id=-1)
            Item.objects.create(name="c")
        self.assertEqual(committed_names(), ["a", "c"])

    def test_a_failed_transaction_raises_the_usual_errors(self):
        with initiator(7), transaction.atomic():
            with self.assertRaises(IntegrityError):
                execute(INSERT, [None])
            with self.assertRaisesMessage(InternalError, "current transaction is aborted"):
                execute(ANY_INSERT)
            transaction.set_rollback(True)
            with self.assertRaises(transaction.TransactionManagementError):
                execute(ANY_INSERT)

    def test_a_lost_connection_raises_the_original_error(self):
        with initiator(7):
            with self.assertRaisesRegex(OperationalError, "terminating connection|closed the connection"):
                execute("INSERT INTO shop_item (name) VALUES (pg_terminate_backend(pg_backend_pid()))")
            Item.objects.create(name="a")
        self.assertEqual(committed_names(), ["a"])

    def test_executemany_keeps_the_transactions_and_the_row_count_of_its_driver(self):
        def outcome(block):
            Item.objects.all().delete()
            with captured_events() as events, block, connection.cursor() as cursor:
                cursor.executemany(INSERT, ([name] for name in "abc"))
                count = cursor.rowcount
                with self.assertRaises(IntegrityError):
                    cursor.executemany(INSERT, [["d"], ["a"], ["e"]])
            transactions = execute("SELECT count(DISTINCT xmin::text) FROM shop_item")
            return (count, committed_names(), transactions), {event.initiator_id for event in events}

        plain, _ = outcome(nullcontext())
        self.assertEqual(outcome(initiator(7)), (plain, {"7"}))

    def test_statements_that_refuse_a_transaction_block_still_run(self):
        execute(f"CREATE OR REPLACE PROCEDURE add_and_commit() LANGUAGE plpgsql AS 'BEGIN {ANY_INSERT}; COMMIT; END'")
        with self.assertInitiators([None, None]), initiator(7):
            for statement in ["VACUUM (ANALYZE) shop_item", "CREATE INDEX CONCURRENTLY by_name ON shop_item (lower(name))",
                              "/* a /* nested */ comment; update */ DROP INDEX CONCURRENTLY by_name",
                              "CALL add_and_commit()", f"DO $$ BEGIN {ANY_INSERT}; COMMIT; END $$"]:
                execute(statement)

    def test_a_procedure_names_the_initiator_inside_a_transaction(self):
        with self.assertInitiators(["7"]), initiator(7), transaction.atomic():
            execute(f"DO $$ BEGIN {ANY_INSERT}; END $$")

    def test_a_transaction_can_still_choose_its_isolation_level(self):
        with self.assertInitiators(["7"]), initiator(7), transaction.atomic():
            execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            execute(ANY_INSERT)

    def test_the_query_log_shows_only_the_write(self):
        with initiator(7), self.assertNumQueries(1):
            Item.objects.create(name="a")


class StatementTests(CommittingTestCase):
    def test_ordinary_orm_reads_cost_no_round_trip(self):
        with CaptureQueriesContext(connection) as queries:
            Item.objects.filter(name__icontains="update(").exclude(pk__in=[1, 2]).select_related("parent").first()
            Item.objects.filter(Exists(Cart.objects.filter(pk=OuterRef("pk")))).annotate(one=Value(1)).exists()
            Cart.objects.values("total").annotate(carts=Count("pk")).aggregate(Sum("carts"))
            list(Item.objects.union(Item.objects.all()))
            list(Group.objects.filter(user__last_login__month=1))
        self.assertEqual([effect_of(query["sql"]) for query in queries], [Effect.NO_EVENTS] * 5)

    def test_every_statement_of_a_query_counts(self):
        self.assertIs(effect_of(f"SET LOCAL lock_timeout = '1s'; {ANY_INSERT};"), Effect.MAY_WRITE)
        self.assertIs(effect_of(f"BEGIN; {ANY_INSERT}"), Effect.MAY_COMMIT)
