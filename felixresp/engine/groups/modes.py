"""The two modes of a group, ``lease`` and ``redis``, and its effective settings.

A mode is a set of flags. Operations test these flags, never the mode's name.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from felixresp.config import InvalidSetting, Settings, Value
from felixresp.engine.groups.lanes.key_rules import KEY_RULES

_NO_LIMIT: Final = 2**62 - 1  # The largest int that mypyc keeps unboxed.
_COPIES_MAX: Final = 1000  # The most copies of the settings that settings_for() caches.
AUTO: Final = "auto"


@dataclass(frozen=True, slots=True)
class Mode:
    """The rules of a mode. For each setting that the mode ignores, ``lifted`` has the
    value that turns the setting off."""

    name: str
    leases: bool  # Claims expire, attempts are limited, and there is a DLQ.
    redelivers: bool  # XREADGROUP ``>`` also returns entries that await redelivery.
    shares: bool  # A woken reader leaves a fair share for other blocked readers.
    by_user: bool  # A claim belongs to the user too, not only to the consumer.
    durable_claims: bool  # A delivery is durable before its reply is sent.
    lifted: Mapping[str, Value] = field(default_factory=dict)


LEASE = Mode(
    "lease",
    leases=True,
    redelivers=True,
    shares=True,
    by_user=True,
    durable_claims=False,
)
REDIS = Mode(
    "redis",
    leases=False,
    redelivers=False,
    shares=False,
    by_user=False,
    durable_claims=True,
    lifted={
        "group_max_attempts": 0,
        "group_max_in_flight": _NO_LIMIT,
        "group_max_poll_entries": _NO_LIMIT,
        "group_max_poll_bytes": _NO_LIMIT,
        "group_max_dead_letters": _NO_LIMIT,
        "group_max_acked_ahead_ranges": _NO_LIMIT,
        "group_learn_visibility": "no",
        "group_poison_isolation": "no",
        "group_consumer_expiry_ms": _NO_LIMIT,
        "group_key_field": "",
        "group_priority_field": "",
        "group_key_rate": "none",
        "group_rate": "none",
        "group_breaker": "none",
        "group_max_age_ms": 0,
        "group_overdue_ms": 0,
    },
)

MODES: Mapping[str, Mode] = {mode.name: mode for mode in (LEASE, REDIS)}


def initial_settings(mode: str) -> dict[str, str]:
    """A new group's own settings. They fix its mode, even if the server's default mode
    changes later: a group without the setting ``mode`` is in mode lease."""
    return {"backoff": AUTO} if mode == LEASE.name else {"mode": mode}


def settings_for(server: Settings, own: Mapping[str, str], mode: Mode) -> Settings:
    """Return a group's effective settings. ``own`` has its overrides, named without
    ``group-``; ``backoff auto`` among them means the server's policy.

    With overrides, the result is a copy of the server's settings, which is rebuilt when
    those change. Groups with the same overrides share one copy, as there may be many.
    """
    if own.get("backoff") == AUTO:
        own = {name: text for name, text in own.items() if name != "backoff"}
    if KEY_RULES in own:
        own = {name: text for name, text in own.items() if name != KEY_RULES}
    if not own and not mode.lifted:
        return server

    cache_key = mode.name, *own.items()
    cached = server.copies.get(cache_key)
    if cached is not None:
        return cached

    settings = server.copy()
    for name, text in own.items():
        try:
            settings.set(f"group-{name}", text)
        except KeyError, InvalidSetting:
            # A newer release has stored a setting or a value that this one lacks.
            settings.unknown.append(f"{name} {text}")
    for attribute, value in mode.lifted.items():
        setattr(settings, attribute, value)

    if len(server.copies) >= _COPIES_MAX:
        server.copies.clear()
    server.copies[cache_key] = settings
    return settings
