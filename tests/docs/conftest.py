"""A server for each module, and what keeps one example from affecting another."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.util import spec_from_file_location
from types import ModuleType

import pytest

from tests.commands.clock import ClockedDriver
from tests.docs.support.commands import PERSONAL
from tests.docs.support.shell import Shell
from tests.support.server_process import HOST, ServerProcess
from tests.tasks import conftest as tasks
from tests.tasks.worker import conftest as workers

client = tasks.client  # Empties the server.
start = workers.start  # Runs ``felixresp worker`` in tmp_path.


@pytest.fixture(autouse=True)
def _without_personal_variables(monkeypatch):
    for name in [name for name in os.environ if name.startswith(PERSONAL)]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("no_proxy", f"{HOST},localhost")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


@pytest.fixture
def shell(server):
    return Shell(server.port)


@pytest.fixture
def clock():
    return ClockedDriver()


@pytest.fixture
def new_module(monkeypatch):
    """Makes an empty module that examples can import until the test ends."""

    def new_module(name, kind=ModuleType):
        module = kind(name)
        # A traceback through a module without a loader warns.
        module.__spec__ = spec_from_file_location(name, f"{name}.py")
        monkeypatch.setitem(sys.modules, name, module)
        return module

    return new_module


@pytest.fixture
def _forget_celery_apps(monkeypatch):
    """Celery remembers the latest app, and gives its tasks to all later apps."""
    import_module("celery.app.builtins")  # Its own tasks must not be forgotten.
    state = import_module("celery._state")
    monkeypatch.setattr(state, "_on_app_finalizers", set(state._on_app_finalizers))
    monkeypatch.setattr(state._tls, "current_app", None)
