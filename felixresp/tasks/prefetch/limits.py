"""Read whether a stream's group limits the starts of its jobs.

The server applies a limit when a job is claimed. If such jobs then waited in the
worker, they could start closer together than the limit allows.
"""

from __future__ import annotations

from collections.abc import Mapping

from felixresp.client.round_trips import Command, fields_of
from felixresp.tasks.deploy import key_rules
from felixresp.tasks.queues import DEFAULT_SETTINGS

_UNLIMITED = {
    "rate": "none",
    "key-rate": "none",
    "breaker": "none",
    "max-in-flight": str(DEFAULT_SETTINGS["max-in-flight"]),
}
# Longer rules count as a limit, since reading them with each poll would slow it down.
_RULES_CHARACTERS_MAX = 20_000


def read_limits(
    stream: str, group: str, more: Mapping[str, str] = frozendict()
) -> Command:
    """Return the request. ``more`` has further settings, with their harmless values."""
    names = *_UNLIMITED, *more, key_rules.SETTING
    return "XGROUP", "CONFIG", "GET", stream, group, *names


def has_limits(reply: object, more: Mapping[str, str] = frozendict()) -> bool:
    """Judge the reply to ``read_limits``. An error counts as a limit."""
    settings = fields_of(reply)
    rules = settings.pop(key_rules.SETTING, "")
    if settings != {**_UNLIMITED, **more} or len(rules) > _RULES_CHARACTERS_MAX:
        return True
    return key_rules.limits_a_key(rules)
