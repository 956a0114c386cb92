"""Django's own test runner runs these."""

from django.db import transaction
from django.test import TestCase
from jobs import app

from felixresp.tasks.testing import InlineWorker
from shop.models import Order
from shop.tasks import acount, count, fail, steps, write_in_atomic


class InTheTestsTransaction(TestCase):
    def test_plain(self):
        Order.objects.create()
        fail.enqueue()  # Its hook adds an order.
        jobs = [task.enqueue() for task in (count, acount, count)]
        InlineWorker(app).run_until_empty()

        assert [job.result(0) for job in jobs] == [2, 2, 2]
        assert Order.objects.count() == 2

    async def test_async(self):
        await Order.objects.acreate()
        fail.enqueue()
        jobs = [task.enqueue() for task in (count, acount, count)]
        await InlineWorker(app).arun_until_empty()

        assert [job.result(0) for job in jobs] == [2, 2, 2]
        assert await Order.objects.acount() == 2

    def test_a_step_may_read_in_the_tasks_transaction_and_write_in_its_own(self):
        job = steps.enqueue()
        with transaction.atomic():  # As a fixture would.
            InlineWorker(app).run_until_empty()

        assert (job.result(0), Order.objects.count()) == (None, 2)

    def test_a_step_may_not_write_in_the_tasks_transaction(self):
        for function in "add_order", "add_order_quietly", "add_order_later":
            write_in_atomic.enqueue(function)
            (attempt,) = InlineWorker(app).run_until_empty()

            assert (attempt.outcome, Order.objects.count()) == ("dead", 0)
            assert "the step 'write' writes inside atomic()" in str(attempt.error)
