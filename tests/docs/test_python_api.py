"""The Python reference has every public name and parameter, and its examples run."""

from __future__ import annotations

import inspect
import re
from pkgutil import resolve_name
from threading import Timer
from unittest.mock import AsyncMock, Mock

import pytest

from felixresp import pytest_plugin
from felixresp.tasks import App
from felixresp.tasks.app import TaskOptions
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.pages import Page
from tests.docs.support.python_api import documented
from tests.support.repository import DOCS, ROOT
from tests.support.wire import REPLY_TIMEOUT_S
from tests.tasks.integrations import django_project  # noqa: F401  # For its settings.

felixresp_server = pytest_plugin.felixresp_server
felixresp_url = pytest_plugin.felixresp_url
felixresp_client = pytest_plugin.felixresp_client
felixresp_worker = pytest_plugin.felixresp_worker
felixresp_clock = pytest_plugin.felixresp_clock
felixresp_settings = pytest_plugin.felixresp_settings
felixresp_restart = pytest_plugin.felixresp_restart

NAMES = {
    name: shows_constructor
    for page in sorted(DOCS.glob("reference/python/*.md"))
    for name, shows_constructor in documented(page).items()
}
# Methods and properties that lack an underscore because other modules use them.
INTERNAL = {
    "App": {
        "check_arguments",
        "find_task",
        "queue",
        "relay_commands",
        "result_commands",
    },
    "Task": {"declared", "gives_up", "is_async", "queue"},
    "Message": {"due_time", "fields", "read"},
    "Options": {"read"},
}


def docstring(name: str) -> str:
    return inspect.cleandoc(inspect.unwrap(resolve_name(name)).__doc__ or "")


def items(name: str, title: str) -> set[str]:
    """The names that a section of the docstring describes."""
    section = re.search(rf"(?m)^{title}:\n((?: .+\n?)+)", docstring(name))
    return set(re.findall(r"(?m)^    \**(\w+)", section[1])) if section else set()


def own_methods(kind: type) -> set[str]:
    """Without those that it inherits from another library, or overrides."""
    ours = [base for base in kind.__mro__ if base.__module__.startswith("felixresp")]
    foreign = {name for base in kind.__mro__ if base not in ours for name in vars(base)}
    return {
        name
        for base in ours
        for name, value in vars(base).items()
        if inspect.isroutine(value) or isinstance(value, property)
        if not name.startswith("_") and name not in foreign
    }


def test_every_exported_name_and_its_methods_are_in_the_reference():
    public = {
        f"felixresp.{module}.{name}"
        for module in ("tasks", "tasks.worker", "worker", "celery", "testing")
        for name in resolve_name(f"felixresp.{module}").__all__
    }
    fixtures = [name for name in dir(pytest_plugin) if name.startswith("felixresp_")]
    public |= {f"felixresp.pytest_plugin.{name}" for name in fixtures}
    for name in NAMES:
        if inspect.isclass(kind := resolve_name(name)):
            methods = own_methods(kind) - INTERNAL.get(kind.__name__, set())
            public |= {f"{name}.{method}" for method in methods}

    assert public - NAMES.keys() == set()


def test_every_released_name_is_in_the_reference():
    released = {
        f"felixresp.{name}".removesuffix(".__init__")
        for path in ROOT.glob("tests/released/*/interface.txt")
        for name in re.findall(r"(?m)^python (\S+)", path.read_text())
    }
    attributes = {
        f"{name}.{item}" for name in NAMES for item in items(name, "Attributes")
    }

    assert released
    assert released - NAMES.keys() - attributes == set()


@pytest.mark.parametrize("name", NAMES)
def test_a_name_is_documented_with_its_parameters_and_result(name):
    value = resolve_name(name)
    assert docstring(name)
    if "pytest_plugin" in name or not (inspect.isfunction(value) or NAMES[name]):
        return
    owner, _, method = name.rpartition(".")
    if inspect.iscoroutinefunction(value) and f"{owner}.{method[1:]}" in NAMES:
        assert f"``{method[1:]}``" in docstring(name)  # It refers to its plain twin.
        name = f"{owner}.{method[1:]}"
    signature = inspect.signature(value)
    parameters = signature.parameters.keys() - {"self"}
    if value is App.task:
        parameters = (parameters - {"options"}) | TaskOptions.__annotations__.keys()

    assert items(name, "Args") | items(name, "Keyword Args") == parameters
    if signature.return_annotation not in (None, "None"):
        assert "\nReturns:\n" in docstring(name)


def test_every_option_of_the_django_backend_is_documented():
    package = "felixresp.tasks.django"
    options = resolve_name(f"{package}.backend._OPTIONS")
    cron_keys = resolve_name(f"{package}.schedules._KEYS")

    named = re.findall(r"``(\w+)``", docstring(f"{package}.backend.FelixrespBackend"))

    assert {*options, *cron_keys} <= set(named)


@pytest.fixture
def names(felixresp_url, _forget_celery_apps):
    """The globals that the reference says its examples have."""
    names = {"__name__": "shop", "payments": Mock(), "smtp": Mock()}
    names["pool"] = AsyncMock()
    names["payments"].charge.return_value = "receipt"
    names["payments"].is_busy.side_effect = [True, False]
    names["smtp"].send.return_value = None
    Page("reference/python/README.md").run(None, names, felixresp_url)
    deadline = Timer(REPLY_TIMEOUT_S, lambda: names["worker"].stop())  # noqa: PLW0108  # The example defines it.
    deadline.start()
    yield names
    deadline.cancel()
    deadline.join()
    names["app"].close()


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in NAMES if "```" in docstring(name)])
def test_an_example_runs(name, names, felixresp_url, tmp_path, request):
    page = tmp_path / f"{name}.md"
    page.write_text(docstring(name))
    attempts = []

    def work():
        attempts.extend(InlineWorker(names["app"]).run_until_empty())

    Page(page).run(None, names, felixresp_url, after_prompt=work)
    for test in [value for key, value in names.items() if key.startswith("test_")]:
        test(*map(request.getfixturevalue, inspect.signature(test).parameters))
    app = names["app"]
    for queue in app.queues:  # The server checks the example's limits and schedules.
        app.set_up(queue)
    app.task(name="probe")(lambda: None).enqueue()  # It passes through the hooks.
    work()

    failures = [attempt.outcome for attempt in attempts if attempt.error]
    expected = {"Retry": ["retry"], "JobFailed": ["dead"]}
    assert failures == expected.get(name.rpartition(".")[2], [])
