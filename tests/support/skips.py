"""A pytest plugin that says in a few lines which tests did not run.

`pytest --no-skips` is for a machine that has everything, where a skip hides a test.
"""

from __future__ import annotations

from collections import Counter

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--no-skips", action="store_true", help="a skipped test fails")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return _fail_if_skipped((yield), collector.config)


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    """One line for each missing program; -rs prints one for each place."""
    reasons = Counter(
        reason
        for report in terminalreporter.stats.get("skipped", ())
        for reason in report.longrepr[2].removeprefix("Skipped: ").split("; ")
    )
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count:4} skipped, {reason}")
    if config.getoption("markexpr") == "not slow":
        terminalreporter.write_line("Slow tests are left out: -m slow runs them.")


def _fail_if_skipped(report, config: pytest.Config):
    expected_failure = hasattr(report, "wasxfail")
    if report.skipped and not expected_failure and config.getoption("--no-skips"):
        _, _, reason = report.longrepr
        report.outcome, report.longrepr = "failed", f"--no-skips: {reason}"
    return report
