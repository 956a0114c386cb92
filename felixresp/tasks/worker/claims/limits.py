"""Read whether a stream's group limits the starts of its jobs.

The server applies a limit when a job is claimed. If such jobs then waited in the
worker, they could start closer together than the limit allows.
"""

from __future__ import annotations

from felixresp.client.round_trips import Command, fields_of
from felixresp.job_format import GROUP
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


def read_limits(stream: str) -> Command:
    return "XGROUP", "CONFIG", "GET", stream, GROUP, *_UNLIMITED, key_rules.SETTING


def has_limits(reply: object) -> bool:
    """Judge the reply to ``read_limits``. An error counts as a limit."""
    settings = fields_of(reply)
    rules = settings.pop(key_rules.SETTING, "")
    if settings != _UNLIMITED or len(rules) > _RULES_CHARACTERS_MAX:
        return True
    return key_rules.limits_a_key(rules)
