"""Count the jobs that dead workers have left in a group whose claims never expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group

# Long enough for a deploy, and for most jobs of a client that disconnects as it works.
_ABANDONED_AFTER_MS: Final = 3_600_000


def count_abandoned(group: Group, now_ms: int) -> int:
    """Count the pending entries whose consumers have been gone for an hour, unless an
    expiry or a recovery loop will take the entries from them."""
    if group.mode.leases or group.activity.last_recovery_ms:
        return 0

    # After a restart or a restore, every worker needs time to connect again.
    began_ms = max(group.ledger.rates.began_ms, group.activity.positioned_ms)
    count = 0
    for consumer in group.consumers.values():
        if not consumer.pending or consumer.is_connected:
            continue

        # A client with a pool may close the connection that it read on, and still
        # acknowledge its batch on others.
        alive_ms = max(consumer.disconnected_ms, consumer.seen_ms, consumer.last_ack_ms)
        if now_ms >= max(alive_ms, began_ms) + _ABANDONED_AFTER_MS:
            count += consumer.pending
    return count
