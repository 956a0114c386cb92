"""The model's poison isolation: last attempts go alone, and restarts and repeated
fetches cost attempts."""

from __future__ import annotations

from tests.simulation.model.state import Group
from tests.simulation.model.words import CLAIMED, NACKED, OWED, Ask, Pending

PERIOD_MS = 120  # replies are single for at least so long: test_machine.py sees to it


class Reply:
    """The jobs of one reply, which a last attempt may end early."""

    def __init__(self, group: Group, ask: Ask) -> None:
        self.group, self.ask = group, ask
        self.ids: list[int] = []
        self.is_closed = self.is_single = False
        self.some_waited = _some_wait(group)

    def offer(self, id_: int) -> bool:
        """Add a new attempt of the pending entry, if it may go with the others."""
        if self._goes_alone(self.group.pending[id_]):
            self.is_closed = True
            self.group.met.add("short reply" if self.ids else "single reply")
            if self.ids:
                return False
            self.is_single = True
        self.ids.append(id_)
        return True

    def send(self) -> None:
        """A single reply begins a period; one that leaves none waiting ends it."""
        group, now_ms = self.group, self.ask.now_ms
        if self.some_waited and not _some_wait(group):
            group.single_until_ms = 0
        elif self.is_single and group.single_until_ms <= now_ms:
            group.single_until_ms = now_ms + max(group.visibility_ms, PERIOD_MS)

    def _goes_alone(self, item: Pending) -> bool:
        group, ask = self.group, self.ask
        bound = group.number("max-attempts")
        if not group.isolates or bound < 3 or item.attempts != bound - 1:
            return False
        ended = [attempt for attempt in item.story if attempt.outcome != b"silent"]
        if item.state == CLAIMED:
            since_ms = item.idle_since_ms + (ask.claim_ms or 0)
        elif ended and ended[-1].outcome not in NACKED:
            since_ms = ended[-1].ended_ms
        else:
            return False
        began_ms = group.single_until_ms - max(group.visibility_ms, PERIOD_MS)
        if (
            item.first_ms <= began_ms
            and since_ms <= group.single_until_ms <= ask.now_ms
        ):
            group.met.add("waited out the period")
            return False
        return True


def _some_wait(group: Group) -> bool:
    return any(i.state == OWED or i.reserved_for for i in group.pending.values())


def may_have_killed(group: Group, ask: Ask, item: Pending) -> bool:
    """The connection that got it is gone, and its worker was not seen to go on."""
    return item.client not in group.connections[ask.member] and not item.outlived


def left_out(group: Group, ask: Ask) -> list[int]:
    """After a short history, polls bring the other claims from before the restart."""
    if not (ask.client and group.leases and ask.member in group.cut_short):
        return []
    ids = []
    for id_ in group.held(ask.member):
        item = group.pending[id_]
        if item.inherited and may_have_killed(group, ask, item):
            ids += [] if item.reserved_for else [id_]
        elif group.spent(id_):  # those behind a running last attempt wait
            break
    return ids


def counts_restart(group: Group, ask: Ask) -> bool:
    """The first read of the history since it connected, and not too often."""
    if not group.isolates or ask.member in group.have_read_history:
        return False
    since_ms = ask.now_ms - group.charged_ms.get(ask.member, 0)
    return since_ms >= min(group.visibility_ms, 30_000)


def counts_refetch(group: Group, item: Pending, now_ms: int) -> bool:
    """The first fetch of a worker's own job in each later timeout costs an attempt."""
    follows_timer = group.setting("claims-follow") == "timer"
    applies = group.isolates and group.number("max-attempts") and follows_timer
    return bool(applies) and not group.paused and _is_new_timeout(group, item, now_ms)


def note_refetch(group: Group, item: Pending, now_ms: int) -> None:
    if group.leases and _is_new_timeout(group, item, now_ms):
        item.refetched_ms = now_ms


def _is_new_timeout(group: Group, item: Pending, now_ms: int) -> bool:
    timeout_ms = max(group.visibility_ms, group.learned_ms)
    starts = range(item.began_ms + timeout_ms, now_ms + 1, timeout_ms)
    return any(start_ms > item.refetched_ms for start_ms in starts)
