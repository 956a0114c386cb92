"""The check of the private names that the workaround for the prefork pool uses."""

import inspect
import re
from unittest.mock import Mock

import pytest
from celery.concurrency import prefork, solo
from celery.concurrency.asynpool import AsynPool

from felixresp.celery import pools
from felixresp.celery.kombu_check import check_prefork


@pytest.fixture
def pool(monkeypatch):
    """A pool of the installed Celery, without processes."""
    monkeypatch.setattr(pools, "_consumers", set())
    pool = prefork.TaskPool()
    pool._pool = object.__new__(AsynPool)
    return pool


def test_the_installed_pool_gets_the_workaround(pool):
    pools.patch_pool(Mock(pool=pool))

    assert "flush" in vars(pool)


@pytest.mark.parametrize(
    ("removed", "names"),
    [
        ("celery.concurrency.asynpool.AsynPool._flush_writer", "_flush_writer"),
        ("celery.concurrency.asynpool.AsynPool._create_write_handlers", "_writer"),
        (
            "celery.concurrency.asynpool.AsynPool.__init__",
            "_active_writers, _busy_workers",
        ),
        ("billiard.pool.Pool.__init__", "_cache"),
        ("billiard.pool.ApplyResult.__init__", "_accept_callback"),
        ("billiard.pool.Worker.contribute_to_object", "inqW_fd"),
        ("billiard.process.BaseProcess._is_alive", "_is_alive"),
    ],
)
def test_a_changed_pool_gets_a_warning_instead(pool, monkeypatch, removed, names):
    monkeypatch.delattr(removed)

    with pytest.warns(RuntimeWarning, match=f"has changed in {names}, so"):
        pools.patch_pool(Mock(pool=pool))

    assert "flush" not in vars(pool)


def test_only_a_pool_that_needs_the_workaround_is_checked(pool):
    del pool._pool

    pools.patch_pool(Mock(pool=pool, hub=None))
    pools.patch_pool(Mock(pool=Mock(solo.TaskPool)))
    with pytest.warns(RuntimeWarning, match="has changed in _pool, so"):
        pools.patch_pool(Mock(pool=pool))


def test_every_private_name_is_checked():
    used = re.findall(r"\.(_[a-z]\w*)", inspect.getsource(pools))

    assert set(used) <= set(re.findall(r"\w+", inspect.getsource(check_prefork)))
