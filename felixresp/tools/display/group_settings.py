"""A group's settings, as ``felixresp explain`` and the queue's page list them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from felixresp.diagnosis.notes import pace
from felixresp.engine.groups.modes import REDIS
from felixresp.job_format import GROUP_LIMIT_MAX
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, period
from felixresp.tools.queries.details import Description
from felixresp.tools.queries.queues.groups import as_description

_Row = tuple[str, str]  # A label and a value.
_COUNT_LIMITS = "max-in-flight", "max-dead-letters", "max-acked-ahead-ranges"
_BY_TASK = "each task decides"
# What a setting's value means, where it is not the number that it seems to be.
_MEANINGS = {
    ("max-attempts", "0"): "no limit",
    ("key-max-in-flight", "0"): "no limit",
    ("max-age-ms", "0"): "no limit",
    ("overdue-ms", "0"): "off",
    ("late-ms", "0"): "off",
    ("failing-ms", "0"): "off",
    ("disconnect-grace-ms", "-1"): "not set",
}


def setting_rows(
    described: Mapping[bytes, Description],
    *,
    is_of_tasks: bool,
    with_retries: bool = False,
) -> Sequence[_Row]:
    """Return the group's main settings in words, and then by name all others that were
    set. ``with_retries`` adds those of claims and retries, even at their defaults."""
    group = as_description(described)
    in_words = _retry_settings(group) if with_retries else {}
    if is_of_tasks and group.settings.get("mode") != b"redis":
        in_words |= _task_retry_settings(group)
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
    meaning = _meaning(name, value)
    return f"{value} ({meaning})" if meaning else value


def _meaning(name: str, value: str) -> str:
    if name in _COUNT_LIMITS and int(value) >= GROUP_LIMIT_MAX:
        return "no limit"
    return _MEANINGS.get((name, value), "")


def _count(values: Mapping[str, str], name: str) -> str:
    """Return a setting that is a count, with all its digits."""
    value = values.get(name, "0")
    return _meaning(name, value) or f"{int(value):,}"


def _retry_settings(group: Description) -> dict[str, _Row]:
    values = {name: printable(value) for name, value in group.settings.items()}
    if values.get("mode") == "redis":
        return {"mode": ("Mode", "redis: claims never expire, and no limit applies")}

    when_full = values.get("dead-letters-full", "block")
    return {
        "visibility-timeout-ms": ("Visibility timeout", _visibility(group)),
        "max-attempts": ("Max attempts", _count(values, "max-attempts")),
        "backoff": ("Backoff", _backoff(values.get("backoff", "auto").split())),
        "max-in-flight": ("Max in flight", _count(values, "max-in-flight")),
        "max-dead-letters": ("Max dead letters", _count(values, "max-dead-letters")),
        "dead-letters-full": ("When the DLQ is full", when_full),
    }


def _task_retry_settings(group: Description) -> dict[str, _Row]:
    """Workers apply each task's own limit and backoff. A limit that an operator has set
    on the group holds too."""
    attempts_max = int(group.settings.get("max-attempts", 0))
    at_most = f", but at most {attempts_max:,}" if attempts_max else ""
    return {
        "max-attempts": ("Max attempts", f"{_BY_TASK}{at_most}"),
        "backoff": ("Backoff", _BY_TASK),
    }


def _visibility(group: Description) -> str:
    """Return the setting, and the longer timeout that the group may have learned."""
    set_ms = int(group.settings.get("visibility-timeout-ms", group.visibility_ms))
    if group.visibility_ms <= set_ms:
        return period(set_ms)
    return f"{period(set_ms)}; learned from the workers: {period(group.visibility_ms)}"


def _scheduling_settings(settings: Mapping[str, bytes]) -> dict[str, _Row]:
    """Return the settings for keys, rates and waits that are in effect."""
    late_ms = int(settings.get("late-ms", 0))
    late = {"late-ms": ("Late after", period(late_ms))} if late_ms else {}
    if settings.get("mode") == b"redis":
        return late

    text = {name: printable(value) for name, value in settings.items()}
    key = text.get("key-field", "")
    age_ms = int(text.get("max-age-ms", 0))
    in_flight_limit = _count(text, "key-max-in-flight")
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
            return period(int(wait))
        case ["linear", wait, cap]:
            return f"{period(int(wait))} more each time, at most {period(int(cap))}"
        case ["exponential", wait, factor, cap]:
            times = "doubled" if float(factor) == 2 else f"{factor} times as long"
            return f"{period(int(wait))}, {times}, at most {period(int(cap))}"
        case ["exponential", *delays, jitter]:
            text = _backoff(["exponential", *delays])
            share = f"{100 * float(jitter):g}%"
            return f"{text}, with a jitter of {share}" if float(jitter) else text
        case _:
            return " ".join(arguments)
