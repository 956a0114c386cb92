"""A group's settings, as ``felixresp explain`` and the queue's page list them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from felixresp.diagnosis.notes import pace
from felixresp.engine.groups.modes import REDIS
from felixresp.text.escaping import printable
from felixresp.text.formatting import age, counted, number, period
from felixresp.tools.queries.details import Description
from felixresp.tools.queries.queues.groups import as_description

_Row = tuple[str, str]  # A label and a value.


def setting_rows(
    described: Mapping[bytes, Description], *, with_retries: bool = False
) -> Sequence[_Row]:
    """Return the group's main settings in words, and then by name all others that were
    set. ``with_retries`` adds those of claims and retries, even at their defaults."""
    group = as_description(described)
    in_words = _retry_settings(group) if with_retries else {}
    in_words |= _scheduling_settings(group.settings)
    return [*in_words.values(), *_chosen_settings(list(described.values()), in_words)]


def _chosen_settings(
    parts: Sequence[Description], listed: Collection[str]
) -> list[_Row]:
    """Return the settings that were set in any partition. Leave out one that is already
    ``listed`` and has the same value in all partitions."""
    by_name: dict[str, Counter[str]] = {}
    for part in parts:
        for name in part.chosen_settings:
            by_name.setdefault(name, Counter())[_chosen_value(part, name)] += 1

    rows = []
    for name, values in by_name.items():
        if list(values.values()) != [len(parts)]:
            shares = (f"{v} in {counted(n, 'partition')}" for v, n in values.items())
            rows.append((name, ", ".join(shares)))
        elif name not in listed:
            rows.append((name, next(iter(values))))
    return rows


def _chosen_value(group: Description, name: str) -> str:
    """Return the value to show. For a setting that mode redis overrides, the server
    tells the mode's value, not the one that was set."""
    is_redis = group.settings.get("mode") == b"redis"
    if is_redis and f"group_{name.replace('-', '_')}" in REDIS.lifted:
        return "ignored in mode redis"
    value = printable(group.settings.get(name, b"")) or "none"
    return "0 (no limit)" if (name, value) == ("max-attempts", "0") else value


def _retry_settings(group: Description) -> dict[str, _Row]:
    values = {name: printable(value) for name, value in group.settings.items()}
    if values.get("mode") == "redis":
        return {"mode": ("Mode", "redis: claims never expire, and no limit applies")}

    attempts = values.get("max-attempts", "0")
    in_flight = number(int(values.get("max-in-flight", 0)))
    dead_letters = number(int(values.get("max-dead-letters", 0)))
    when_full = values.get("dead-letters-full", "block")
    return {
        "visibility-timeout-ms": ("Visibility timeout", age(group.visibility_ms)),
        "max-attempts": ("Max attempts", attempts if attempts != "0" else "no limit"),
        "backoff": ("Backoff", _backoff(values.get("backoff", "auto").split())),
        "max-in-flight": ("Max in flight", in_flight),
        "max-dead-letters": ("Max dead letters", dead_letters),
        "dead-letters-full": ("When the DLQ is full", when_full),
    }


def _scheduling_settings(settings: Mapping[str, bytes]) -> dict[str, _Row]:
    """Return the settings for keys, rates and waits that are in effect."""
    late_ms = int(settings.get("late-ms", 0))
    late = {"late-ms": ("Late after", period(late_ms))} if late_ms else {}
    if settings.get("mode") == b"redis":
        return late

    text = {name: printable(value) for name, value in settings.items()}
    key, in_flight = text.get("key-field", ""), int(text.get("key-max-in-flight", 0))
    age_ms = int(text.get("max-age-ms", 0))
    in_flight_limit = number(in_flight) if in_flight else "no limit"
    rows = {
        "key-field": ("Key field", key),
        "key-max-in-flight": ("In flight per key", in_flight_limit if key else ""),
        "key-rate": ("Rate per key", pace(text.get("key-rate", "")) if key else ""),
        "priority-field": ("Priority field", text.get("priority-field", "")),
        "rate": ("Rate", pace(text.get("rate", ""))),
        "breaker": ("Breaker", _breaker(text.get("breaker", ""))),
        "max-age-ms": ("Max age", period(age_ms) if age_ms else ""),
    }
    in_effect = {name: row for name, row in rows.items() if row[1]}
    return in_effect | late


def _breaker(setting: str) -> str:
    """Describe a breaker, ``COUNT MS``; empty for ``none``."""
    count, _, pause_ms = setting.partition(" ")
    if not pause_ms:
        return ""
    failures = counted(int(count), "failure")
    return f"after {failures}, one job every {period(int(pause_ms))}"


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
