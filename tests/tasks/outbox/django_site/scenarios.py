"""Django's own test runner runs these."""

from contextlib import suppress
from datetime import timedelta
from threading import Event

import pytest
from django import tasks
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connection, transaction
from django.tasks import exceptions, signals
from django.test import TestCase, TransactionTestCase
from django.utils import timezone

from felixresp.job_format import django_record_key
from felixresp.tasks import App, current_job
from felixresp.tasks.django.backend import FelixrespBackend
from felixresp.tasks.outbox.relay import move_once
from felixresp.tasks.outbox.running import relaying
from felixresp.tasks.testing import InlineWorker

app = tasks.default_task_backend.app
plain = App(app.url, outbox=lambda: connection)


@tasks.task
def add(a, b):
    return a + b


@tasks.task
def approve():
    return current_job().wait_for("approved", bool, timeout=60)


@plain.task(queue="plain")
def double(a):
    return 2 * a


class InTheTestsTransaction(TestCase):
    def test_a_result_follows_its_row(self):
        seen = []
        signals.task_enqueued.connect(receive := lambda **kw: seen.append(kw))
        result = add.enqueue(1, b=2)
        signals.task_enqueued.disconnect(receive)

        assert [one["task_result"] for one in seen] == [result]
        assert add.get_result(result.id) == result
        assert not app.server.call("EXISTS", django_record_key("default", result.id))
        move_once(app)
        assert add.get_result(result.id) == result
        ((_, fields),) = app.server.call("XREVRANGE", "default", "+", "-", "COUNT", 1)
        assert "headers" not in fields
        InlineWorker(app).run_until_empty()
        assert add.get_result(result.id).return_value == 3

    def test_a_record_outlasts_its_delay_and_goes_with_an_absorbed_job(self):
        once = add.using(unique="a", run_after=timezone.now() + timedelta(days=100))
        first, absorbed = once.enqueue(1, 2), once.enqueue(3, 4)
        move_once(app)

        key = django_record_key("default", first.id)
        assert app.server.call("TTL", key) > timedelta(days=100).total_seconds()
        for job_id in absorbed.id, "\0":
            with pytest.raises(exceptions.TaskResultDoesNotExist):
                add.get_result(job_id)
        assert len(InlineWorker(app).run_until_empty()) == 1

    def test_a_signal_reaches_a_job_that_is_still_a_row(self):
        result = approve.using(queue_name="other").enqueue()
        approve.get_job(result.id).signal("approved", value=True)
        InlineWorker(app).run_until_empty()

        assert approve.get_result(result.id).return_value is True

    async def test_async(self):
        result = await add.aenqueue(1, 2)
        job = await double.using(connection=connection).aenqueue(4)
        await InlineWorker(app).arun_until_empty()
        await InlineWorker(plain).arun_until_empty()

        assert (await add.aget_result(result.id)).return_value == 3
        assert job.result(0) == 8

    def test_mistakes_in_the_settings(self):
        with pytest.raises(ImproperlyConfigured, match="an alias from DATABASES"):
            FelixrespBackend("other", {"OPTIONS": {"OUTBOX": "other"}})
        assert checks.run_checks() == []
        with self.settings(INSTALLED_APPS=settings.INSTALLED_APPS[:-1]):
            assert [one.id for one in checks.run_checks()] == ["felixresp.E002"]


class WithCommits(TransactionTestCase):
    def test_only_a_commit_makes_a_job(self):
        with suppress(KeyError), transaction.atomic():
            dropped = add.enqueue(1, 1)
            raise KeyError
        with transaction.atomic():
            kept = add.enqueue(2, 2)
        assert add.get_result(kept.id).status == "READY"

        works = Event()
        with relaying(app, lambda report: report.works and works.set()):
            assert works.wait(30)

        assert move_once(app) == 0
        assert [one.id for one in InlineWorker(app).run_until_empty()] == [kept.id]
        with pytest.raises(exceptions.TaskResultDoesNotExist):
            add.get_result(dropped.id)

    def test_the_migration_can_be_reverted(self):
        for target, exists in ("zero", False), ("0001", True):
            call_command("migrate", "felixresp_outbox", target, verbosity=0)
            tables = connection.introspection.table_names()
            assert ("felixresp_outbox" in tables) is exists
