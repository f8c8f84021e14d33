"""initiator() as a decorator."""

import asyncio

from asgiref.sync import async_to_sync

from outbox_relay.django import initiator
from shop.models import Item
from shop.tests.base import CommittingTestCase


class DecoratorTests(CommittingTestCase):
    def test_a_function_names_its_writes_and_no_later_ones(self):
        @initiator(7)
        def create(name):
            return Item.objects.create(name=name)

        with self.assertInitiators(["7", "7", None]):
            self.assertEqual([create("a").name, create("b").name], ["a", "b"])
            Item.objects.create(name="c")

    def test_overlapping_calls_of_a_coroutine_name_their_writes(self):
        @initiator(7)
        async def create(name):
            await asyncio.sleep(0)
            await Item.objects.acreate(name=name)

        async def create_all():
            await asyncio.gather(create("a"), create("b"))
            await Item.objects.acreate(name="c")

        with self.assertInitiators(["7", "7", None]):
            async_to_sync(create_all)()

    def test_a_generator_gets_a_warning(self):
        with self.assertWarnsRegex(UserWarning, "no effect on a generator"):
            @initiator(7)
            def items():
                yield Item.objects.create(name="a")

    def test_a_block_cannot_be_shared(self):
        block = initiator(7)
        with block, self.assertRaises((AttributeError, RuntimeError)), block:
            pass

    def test_the_decorator_needs_its_parentheses(self):
        self.assertRaisesRegex(TypeError, "needs arguments", initiator, lambda: None)
