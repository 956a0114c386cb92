"""A group's settings, in words."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.text.escaping import printable
from felixresp.text.formatting import age, number
from felixresp.tools.display.scheduling import group_limits
from felixresp.tools.queries.details import Description


def settings(group: Description) -> Sequence[tuple[str, str]]:
    """Return the settings that govern delivery and retries, with their labels."""
    values = {name: printable(value) for name, value in group.settings.items()}
    if values.get("mode") == "redis":
        mode = "Mode", "redis: claims never expire, and no limit applies"
        return [mode, *group_limits(group.settings)]
    attempts = values.get("max-attempts", "0")
    return [
        ("Visibility timeout", age(group.visibility_ms)),
        ("Max attempts", attempts if attempts != "0" else "no limit"),
        ("Backoff", _backoff(values.get("backoff", "auto").split())),
        ("Max in flight", number(int(values.get("max-in-flight", 0)))),
        ("Max dead letters", number(int(values.get("max-dead-letters", 0)))),
        ("When the DLQ is full", values.get("dead-letters-full", "block")),
        *group_limits(group.settings),
    ]


def _backoff(arguments: Sequence[str]) -> str:
    """Describe a value of the setting ``backoff``."""
    match arguments:
        case ["auto"]:
            return "1 s from the second failure on, doubled, at most 1 min"
        case ["fixed", wait]:
            return age(int(wait))
        case ["linear", wait, cap]:
            return f"{age(int(wait))} more each time, at most {age(int(cap))}"
        case ["exponential", wait, factor, cap, *_]:
            times = "doubled" if float(factor) == 2 else f"{factor} times as long"
            return f"{age(int(wait))}, {times}, at most {age(int(cap))}"
        case _:
            return " ".join(arguments)
