"""A pytest plugin that says in a few lines which tests did not run.

`pytest --no-skips` is for a machine that has everything, where a skip hides a test.
"""

from __future__ import annotations

import re
from collections import Counter

import pytest

_FROM_DEBIAN = re.compile(r"needs (.+): apt-get install ([\w -]+)")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--no-skips", action="store_true", help="a skipped test fails")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return _fail_if_skipped((yield), collector.config)


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    """One command for all of Debian's packages; -rs prints a line for each place."""
    reasons = Counter(
        reason
        for report in terminalreporter.stats.get("skipped", ())
        for reason in report.longrepr[2].removeprefix("Skipped: ").split("; ")
    )
    programs, packages = [], set()
    for reason, count in reasons.most_common():
        if found := _FROM_DEBIAN.fullmatch(reason):
            programs.append(f"{found[1]} ({count})")
            packages.update(found[2].split())
        else:
            terminalreporter.write_line(f"Skipped ({count}): {reason}")
    if programs:
        terminalreporter.write_line(f"Skipped for lack of {', '.join(programs)}:")
        terminalreporter.write_line(f"  apt-get install {' '.join(sorted(packages))}")
    if config.getoption("markexpr") == "not slow":
        terminalreporter.write_line("Slow tests are left out: -m slow runs them.")


def _fail_if_skipped(report, config: pytest.Config):
    expected_failure = hasattr(report, "wasxfail")
    if report.skipped and not expected_failure and config.getoption("--no-skips"):
        _, _, reason = report.longrepr
        report.outcome, report.longrepr = "failed", f"--no-skips: {reason}"
    return report
