"""What docs/reference/settings.md says of each setting."""

from __future__ import annotations

import re

import pytest

from felixresp.config import SETTINGS, Setting
from tests.support.repository import DOCS

TEXT = (DOCS / "reference/settings.md").read_text()
ROWS = re.findall(
    r"^\| `([a-z-]+)` \| (.*?) ?\| (.*?) \| (yes|no) \| .", TEXT, re.MULTILINE
)
NO_END = 2**31 - 1  # From here on a setting has "no practical upper limit".
_RANGE = re.compile(r"(from )?(-?\d+[a-z]*)(?: to (\d+[a-z]*))?(?: (?:s|ms|µs))?")


def test_the_tables_have_every_setting_once_with_its_default() -> None:
    told = [
        (name, SETTINGS[name].parse(default), change)
        for name, default, _, change in ROWS
    ]

    assert sorted(told) == sorted(
        (name, setting.default, "no" if setting.fixed else "yes")
        for name, setting in SETTINGS.items()
    )


@pytest.mark.parametrize(("name", "values"), [(row[0], row[2]) for row in ROWS])
def test_the_tables_say_which_values_a_setting_takes(name: str, values: str) -> None:
    setting = SETTINGS[name]

    if setting.kind in ("int", "bytes"):
        assert _ends(setting, values) == (setting.low, min(setting.high, NO_END))
    elif setting.kind == "bool":
        assert values == "`yes`, `no`"
    elif setting.kind == "enum":
        assert sorted(re.findall("`(.+?)`", values)) == sorted(setting.choices)
    else:
        assert values


def _ends(setting: Setting, values: str) -> tuple[object, object]:
    found = _RANGE.fullmatch(values)
    assert found, values
    low = setting.parse(found[2])
    if found[1]:
        return low, NO_END
    return low, min(int(setting.parse(found[3] or found[2])), NO_END)
