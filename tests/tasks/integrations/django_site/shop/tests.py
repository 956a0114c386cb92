"""Django's own test runner runs these."""

from django.test import TestCase
from jobs import app

from felixresp.tasks.testing import InlineWorker
from shop.models import Order
from shop.tasks import acount, count, fail, steps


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

    def test_only_a_step_in_the_tasks_own_transaction_warns(self):
        job = steps.enqueue()
        with self.assertLogs("felixresp.worker", "WARNING") as logs:
            InlineWorker(app).run_until_empty()

        (line,) = logs.output
        assert "the step 'inside' inside atomic()" in line
        assert job.result(0) is None
