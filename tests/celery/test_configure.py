"""configure(), and the checks when felixresp.celery is imported."""

from __future__ import annotations

import re
import subprocess
import sys
from configparser import ConfigParser
from types import SimpleNamespace

import pytest
from celery import Celery
from celery.contrib.testing.worker import TestWorkController
from kombu.transport.redis import Channel

from felixresp.celery import configure
from felixresp.celery.kombu_check import TESTED, check_kombu
from felixresp.celery.tasks import fit_tasks
from felixresp.celery.worker import prepare_worker
from tests.celery.shop import sum_up
from tests.support.extras import advice_for
from tests.support.repository import ROOT

EARLY = {"task_acks_late": False}
REJECTS = {"reject_on_worker_lost": True}


def flags(app, **options):
    task = app.task(sum_up, name="task", shared=False, **options)
    on_failure = getattr(task, "acks_on_failure", task.acks_on_failure_or_timeout)
    return task.acks_late, on_failure, app.conf.worker_prefetch_multiplier


@pytest.mark.parametrize("is_loaded", [False, True])
def test_configure_sets_defaults_without_a_deprecation_warning(is_loaded):
    app = Celery(set_as_current=False)
    if is_loaded:
        assert not app.conf.task_acks_late

    configure(app)

    assert flags(app) == (True, False, 1)


@pytest.mark.parametrize(
    ("acks_late", "multiplier", "namespace"),
    [
        ("task_acks_late", "worker_prefetch_multiplier", None),
        ("CELERY_ACKS_LATE", "CELERYD_PREFETCH_MULTIPLIER", None),
        ("CELERY_TASK_ACKS_LATE", "CELERY_WORKER_PREFETCH_MULTIPLIER", "CELERY"),
    ],
)
def test_the_applications_own_settings_have_precedence(
    acks_late, multiplier, namespace
):
    app = Celery(set_as_current=False)
    settings = SimpleNamespace(**{acks_late: False, multiplier: 8})

    configure(app)
    app.config_from_object(settings, namespace=namespace)

    assert flags(app, acks_on_failure_or_timeout=True) == (False, True, 8)


def test_an_application_with_old_names_gets_the_defaults_too():
    app = Celery(set_as_current=False)

    configure(app)
    app.config_from_object(SimpleNamespace(BROKER_URL="felixresp://a"))

    assert flags(app) == (True, False, 1)


@pytest.mark.parametrize(
    ("settings", "is_ours"),
    [
        ({"broker_url": "redis://felixresp"}, False),
        ({"broker_url": "felixresp://a", "broker_read_url": "amqp://b"}, False),
        ({"broker_url": ["felixresps://a", "felixresps://b"]}, True),
        ({"broker_url": "redis://a", "broker_transport": "felixresp"}, True),
    ],
)
def test_another_broker_gets_only_late_acks(settings, is_ours):
    app = Celery(set_as_current=False)
    configure(app)
    assert app.conf.task_acks_late

    app.conf.update(settings)

    assert flags(app) == ((True, False, 1) if is_ours else (True, True, 4))
    assert "task_acks_late" in app.conf.humanize(with_defaults=True)


def test_configure_refuses_to_come_too_late():
    app = Celery(set_as_current=False)
    app.finalize()

    with pytest.raises(RuntimeError, match="right after app = Celery"):
        configure(app)


def application(shop, settings, namespace=None, **task_options):
    app = shop.enter_context(Celery(broker=shop.url, set_as_current=False))
    app.config_from_object(SimpleNamespace(**settings), namespace=namespace)
    app.task(sum_up, name="task", shared=False, **task_options)
    return app


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize(
    ("name", "namespace"),
    [
        ("task_acks_late", None),
        ("CELERY_ACKS_LATE", None),
        ("CELERY_TASK_ACKS_LATE", "CELERY"),
        ("SHOP_TASK_ACKS_LATE", "SHOP"),
        ("shop_task_acks_late", "shop"),
    ],
)
def test_a_worker_starts_after_any_choice_of_acks(
    shop, caplog, name, namespace, is_late
):
    app = application(shop, {name: is_late}, namespace, acks_late=False)

    prepare_worker(SimpleNamespace(app=app))

    assert app.conf.task_acks_late is is_late
    assert not caplog.messages


@pytest.mark.parametrize("choose", [configure, lambda app: app.conf.update(EARLY)])
def test_a_worker_starts_after_a_choice_in_code(shop, choose):
    app = application(shop, {}, acks_late=False)
    choose(app)

    prepare_worker(SimpleNamespace(app=app))


def test_no_choice_is_needed_if_each_task_acks_late_or_on_another_broker(shop):
    on_redis = application(shop, {})
    on_redis.conf.broker_url = shop.url.replace("felixresp", "redis")

    for app in on_redis, application(shop, {}, acks_late=True):
        prepare_worker(SimpleNamespace(app=app))


# Without a namespace, Celery ignores the second name.
@pytest.mark.parametrize("settings", [{}, {"CELERY_TASK_ACKS_LATE": True}])
def test_a_worker_refuses_to_start_without_a_choice_of_acks(shop, settings):
    app = application(shop, settings)

    with pytest.raises(SystemExit, match=r"such as task: call felixresp\.celery\.conf"):
        TestWorkController(app=app, pool="solo")


def fitted_consumer(app):
    """Return a stand-in for Celery's consumer, which has read the tasks once."""
    consumer = SimpleNamespace(
        app=app, connection=app.connection_for_read(), update_strategies=lambda: None
    )
    fit_tasks(consumer)
    consumer.update_strategies()
    return consumer


@pytest.mark.parametrize(
    ("settings", "namespace", "options", "runs_again"),
    [
        ({"task_acks_late": True}, None, {}, True),
        ({}, None, {"acks_late": True}, True),
        ({}, None, {"reject_on_worker_lost": False}, False),
        ({"task_reject_on_worker_lost": False}, None, {}, False),
        ({"CELERY_REJECT_ON_WORKER_LOST": False}, None, {}, False),
        ({"CELERY_TASK_REJECT_ON_WORKER_LOST": False}, "CELERY", {}, False),
        ({"task_reject_on_worker_lost": False}, None, REJECTS, True),
    ],
)
def test_a_killed_task_is_rejected_unless_the_application_refuses(
    shop, settings, namespace, options, runs_again
):
    app = application(shop, settings, namespace, **options)

    fitted_consumer(app)

    assert app.tasks["task"].reject_on_worker_lost is runs_again


def test_a_refusal_counts_also_after_the_task_has_read_its_settings(shop):
    app = application(shop, {})
    task = app.tasks["task"]
    app.conf.task_reject_on_worker_lost = False

    fitted_consumer(app)

    assert task.reject_on_worker_lost is False


def test_a_killed_task_is_not_rejected_after_a_switch_to_another_broker(shop):
    app = application(shop, {})
    consumer = fitted_consumer(app)

    consumer.connection = app.connection_for_read("memory://")
    consumer.update_strategies()

    assert app.tasks["task"].reject_on_worker_lost is False


def test_a_worker_warns_of_a_password_that_ends_in_a_newline(shop, caplog):
    app = shop.variant(broker_url=shop.url.replace("://", "://:hunter2\n@"))

    prepare_worker(SimpleNamespace(app=app))

    assert "ends in a newline" in caplog.text
    assert "hunter2" not in caplog.text


def test_an_untested_kombu_gets_a_warning(monkeypatch):
    monkeypatch.setattr("kombu.__version__", "5.70.0")

    with pytest.warns(RuntimeWarning, match="not tested with kombu 5.70.0; install"):
        check_kombu()


def test_changed_private_parts_get_an_error(monkeypatch):
    monkeypatch.delattr(Channel, "_brpop_start")
    monkeypatch.delattr(Channel, "_in_poll")
    monkeypatch.setattr(Channel, "_put", lambda _self, _queues, _message: None)

    with pytest.raises(ImportError, match="in _in_poll, _brpop_start, _put; install"):
        check_kombu()


def test_the_extra_allows_only_the_tested_releases():
    """With kombu's own extra: its Redis transport imports more than redis-py."""
    setup = ConfigParser()
    setup.read(ROOT / "setup.cfg")
    extra = setup["options.extras_require"]["celery"]

    bounds = re.findall(r"(celery|kombu\[redis])>=5\.(\d+),<5\.(\d+)", extra)

    allowed = {n: tuple(f"5.{m}" for m in range(int(a), int(b))) for n, a, b in bounds}
    assert allowed == {"celery": TESTED, "kombu[redis]": TESTED}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("spoil", "said"),
    [
        ("import sys; sys.modules['celery'] = None", advice_for("celery")),
        ("import sys; sys.modules['packaging'] = None", advice_for("celery")),
        ("import kombu.transport.redis as r; del r.Channel._put", "changed in _put"),
    ],
)
def test_the_import_says_what_is_wrong(spoil, said):
    command = sys.executable, "-c", f"{spoil}; import felixresp.celery"

    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False
    )

    assert said in done.stderr.splitlines()[-1]
