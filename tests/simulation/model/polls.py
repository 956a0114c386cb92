"""The model's polls, history reads and claims, and its connections."""

from __future__ import annotations

from collections.abc import Iterator

from tests.simulation.model.poison import (
    Reply,
    counts_refetch,
    counts_restart,
    left_out,
    may_have_killed,
    note_refetch,
)
from tests.simulation.model.state import Group
from tests.simulation.model.words import (
    CLAIMED,
    DELAYED,
    OWED,
    REDIS,
    SUSPENDED,
    Ask,
    Member,
    Pending,
)

STAYS_MS = 10_000  # who still asks after that does not merely look


def attach(group: Group, ask: Ask) -> None:
    """The consumer is there, and the connection counts for the member."""
    group.consumers[ask.consumer] = ask.now_ms
    connections = group.connections.setdefault(ask.member, {})
    if not ask.client or ask.client in connections:
        return
    if not connections:
        group.since[ask.member] = ask.now_ms
        _set_left(group, ask.member, -1)
        group.have_read_history.discard(ask.member)
        group.cut_short.discard(ask.member)
        for id_ in group.held(ask.member):
            group.pending[id_].inherited = True
    group.pollers.discard((ask.member, ask.client))
    connections[ask.client] = False


def detach(group: Group, client: int, now_ms: int) -> None:
    """The connection is closed."""
    for member, connections in group.connections.items():
        if client not in connections:
            continue
        del connections[client]
        for id_ in group.held(member):
            if group.pending[id_].reserved_for == client:
                group.pending[id_].reserved_for = 0
        if not connections and group.leases:
            _set_left(group, member, now_ms)
            polled = (member, client) in group.pollers
            if polled and member not in group.have_read_history:
                for id_ in group.held(member):
                    group.pending[id_].outlived = group.pending[id_].inherited


def _set_left(group: Group, member: Member, left_ms: int) -> None:
    for id_ in group.held(member):
        item = group.pending[id_]
        if item.left_ms != left_ms:
            item.left_ms, item.counts_down = left_ms, False
            item.timer_ms, _ = group.end_of(item)


def reclaim(group: Group, ask: Ask) -> None:
    """Once per connection: what the member holds from older ones is kept for it."""
    connections = group.connections[ask.member]
    if not ask.client or connections[ask.client]:
        return
    connections[ask.client] = True
    for id_ in group.held(ask.member):
        item = group.pending[id_]
        if item.client < ask.client and item.reserved_for < ask.client:
            item.reserved_for = ask.client
            group.once_reserved.setdefault(ask.client, set()).add(id_)


def poll(group: Group, ask: Ask, nonce: int = 0) -> list[int]:
    attach(group, ask)
    if not ask.receipts:
        group.pollers.add((ask.member, ask.client))
    if ask.reclaim:
        reclaim(group, ask)
    if ask.claim_ms is not None:
        learn(group, ask, ask.claim_ms)
    group.expire(ask.now_ms)
    if group.holds_back:
        return []
    reply = Reply(group, ask)
    _deliver(group, ask, reply, nonce)
    reply.send()
    return reply.ids


def _deliver(group: Group, ask: Ask, reply: Reply, nonce: int) -> None:
    given, reserved, again = _choose(group, ask, reply)
    group.head = max([group.head, *given[again:]])
    if ask.no_ack:
        for id_ in given if group.leases else given[again:]:
            if group.leases or id_ not in group.pending:
                group.finish(id_)
        if group.leases:
            return
    for at, id_ in enumerate(given[:again] if ask.no_ack else given):
        if at in (0, reserved, again):
            group.next_handout()
        if at >= again:  # in mode redis it may be pending: it begins anew
            story = group.pending[id_].story if id_ in group.pending else []
            group.pending[id_] = Pending(story=story)
        group.hand_out(id_, ask, nonce, b"reclaim" if at < reserved else b"takeover")
        group.pending[id_].count(1, 1)
    group.advance()


def _choose(group: Group, ask: Ask, reply: Reply) -> tuple[list[int], int, int]:
    """What a poll hands out, and how many of it were reserved, and pending."""
    room = min(ask.count, group.number("max-poll-entries"))
    left = group.room_in_flight
    given = reply.ids

    def read(ids: list[int], room: int, outcome: bytes) -> int:
        for id_ in ids:
            read_bytes = sum(len(group.entries[i]) for i in given)
            if len(given) >= room or read_bytes >= ask.bytes_max or reply.is_closed:
                break
            if id_ not in group.entries:
                if group.leases:  # to Redis it stays pending
                    group.skip(id_)
            elif outcome and group.spent(id_):
                group.bury(id_, ask.now_ms, outcome)
            elif outcome:
                reply.offer(id_)
            else:
                given.append(id_)
        return len(given)

    kept = [i for i in group.held(ask.member) if _is_kept(group, i, ask)]
    kept += left_out(group, ask)
    reserved = again = read(kept, room, b"reclaim")
    if not ask.no_ack and reserved < room:
        group.capped += left <= 0
        room = min(room, reserved + max(left, 0))
    if group.leases:
        again = read(group.having(OWED), room, b"takeover")
    if ask.claim_ms is not None:
        idle = [i for i in idle_enough(group, ask) if i not in given]
        again = read(idle, room, b"takeover")
    read(group.new(), room, b"")
    return given, reserved, again


def idle_enough(group: Group, ask: Ask) -> list[int]:
    """What CLAIM takes over, longest idle first; to Redis what nobody holds too."""
    if ask.claim_ms is None:
        return []
    states = (CLAIMED,) if group.leases else (CLAIMED, OWED)
    latest_ms = ask.now_ms - ask.claim_ms
    idle = [
        i for i in group.having(*states) if group.pending[i].idle_since_ms <= latest_ms
    ]
    rank = {id_: at for at, id_ in enumerate(ask.idle_order)}
    # an entry that is gone has no rank: it is passed over wherever it stands
    return sorted(idle, key=lambda i: (group.pending[i].idle_since_ms, rank.get(i, 0)))


def _is_kept(group: Group, id_: int, ask: Ask) -> bool:
    return ask.client != 0 and group.pending[id_].reserved_for == ask.client


def history(group: Group, ask: Ask, after: int) -> list[tuple[int, bytes | None]]:
    attach(group, ask)
    group.expire(ask.now_ms)
    read: list[tuple[int, bytes | None]] = []
    again: dict[tuple[int, bool], int] = {}  # claims that go on: their new number
    room = group.room_in_flight
    room *= not group.holds_back
    reply, restarted = Reply(group, ask), counts_restart(group, ask)
    is_first = True
    for id_ in _history_of(group, ask, after):
        item = group.pending[id_]
        expired = item.state == OWED
        full = len(read) >= min(ask.count, group.number("max-poll-entries"))
        read_bytes = sum(len(group.entries[i]) for i in reply.ids)
        if full or read_bytes >= ask.bytes_max or reply.is_closed:
            break
        if expired and room <= 0:
            continue
        if id_ not in group.entries:
            read.append((id_, None))
            continue
        killed = may_have_killed(group, ask, item)
        costs = expired or (item.client != ask.client and not item.charged)
        if restarted and item.inherited and killed and not costs:
            group.met.add("restart charged")
            costs = True
        is_refetch = is_first and not (costs or (item.inherited and killed))
        if is_refetch := is_refetch and counts_refetch(group, item, ask.now_ms):
            group.met.add("refetch charged")
            costs = True
        restarted = is_first = False  # only the first entry pays for those
        if costs and group.spent(id_):
            group.bury(id_, ask.now_ms, b"reclaim")
            group.charged_ms[ask.member] = ask.now_ms
            continue
        if not (
            expired or is_refetch or (costs and killed)
        ):  # the same run of the job goes on
            reply.ids.append(id_)
        elif not reply.offer(id_):
            break
        item.handout = _same_claim(group, again, _read_again(group, ask, id_, costs))
        room -= expired
        read.append((id_, group.entries[id_]))
    group.have_read_history.add(ask.member)
    if reply.is_closed:
        group.cut_short.add(ask.member)
    reply.send()
    return read


def _history_of(group: Group, ask: Ask, after: int) -> Iterator[int]:
    for id_ in group.having(CLAIMED, OWED):
        item = group.pending[id_]
        by_name = group.mode == REDIS or item.state == OWED
        mine = item.consumer == ask.consumer if by_name else item.member == ask.member
        if id_ > after and mine and item.reserved_for in (0, ask.client):
            yield id_


def _read_again(group: Group, ask: Ask, id_: int, costs: bool) -> tuple[int, bool]:
    """Entries for which this returns the same share a claim afterwards."""
    item = group.pending[id_]
    item.count(costs, 1)
    if costs:
        group.charged_ms[ask.member] = ask.now_ms
    if item.state == OWED:
        group.hand_out(id_, ask, 0, b"takeover")
        return -1, costs
    item.member, item.charged = ask.member, item.charged or costs
    item.inherited = item.outlived = False
    group.beat(item, ask.now_ms, ask.now_ms)
    note_refetch(group, item, ask.now_ms)
    return item.handout, costs


def _same_claim(
    group: Group, again: dict[tuple[int, bool], int], claim: tuple[int, bool]
) -> int:
    if claim not in again:
        group.next_handout()
        again[claim] = group.handouts
    return again[claim]


def claim(group: Group, ask: Ask, ids: list[int]) -> list[int]:
    attach(group, ask)
    group.expire(ask.now_ms)
    held_back = group.holds_back
    if ask.last_id > group.head:
        group.head = ask.last_id
        group.advance()
    again: dict[tuple[int, bool], int] = {}
    group.next_handout()
    taken_together = group.handouts
    taken, is_first = [], True
    for id_ in dict.fromkeys(ids):
        item = group.pending.get(id_)
        own = id_ in group.held(ask.member)
        if held_back and not own:
            continue
        if id_ not in group.entries:
            if item is not None:
                group.skip(id_)
            continue
        if item is None:
            if not ask.force:
                continue
            group.force(id_, ask.now_ms)
            item = group.pending[id_]
            item.deliveries = 1  # Redis counts being forced as one
        elif not _may_take(group, id_, ask):
            continue
        is_refetch = own and is_first and ask.min_idle_ms and not ask.just_id
        pays = is_refetch and counts_refetch(group, item, ask.now_ms)
        free = (ask.just_id or own) and not pays
        is_first = False
        if not free and ask.retry_count is None and group.spent(id_):
            group.bury(id_, ask.now_ms, b"reclaim" if own else b"takeover")
            continue
        if own:
            _claim_own(group, ask, item)
            item.handout = _same_claim(group, again, (item.handout, True))
        else:
            group.hand_out(id_, ask, 0, b"takeover")
            item.handout = taken_together
        item.count(not free, not ask.just_id)
        if ask.retry_count is not None:
            item.attempts = item.deliveries = ask.retry_count
        taken.append(id_)
    group.advance()
    return taken


def _claim_own(group: Group, ask: Ask, item: Pending) -> None:
    group.worked.add(ask.consumer)
    group.beat(item, ask.now_ms, ask.now_ms - ask.idle_ms)
    if ask.min_idle_ms and not ask.just_id:  # no heartbeat: it fetches the job again
        item.inherited = item.outlived = False
        note_refetch(group, item, ask.now_ms)


def autoclaim(group: Group, ask: Ask, start: int) -> tuple[int, list[int], list[int]]:
    attach(group, ask)
    learn(group, ask, ask.min_idle_ms)
    group.expire(ask.now_ms)
    taken: list[int] = []
    deleted: list[int] = []
    if group.holds_back:
        return 0, taken, deleted
    group.next_handout()
    candidates = sorted(i for i in group.pending if i >= start)
    for at, id_ in enumerate(candidates):
        if at == 10 * ask.count or len(taken) + len(deleted) == ask.count:
            return id_, taken, deleted
        if id_ not in group.entries and group.pending[id_].state not in (
            DELAYED,
            SUSPENDED,
        ):
            group.skip(id_)
            deleted.append(id_)
        elif not _may_take(group, id_, ask):
            continue
        elif not ask.just_id and group.spent(id_):
            group.bury(id_, ask.now_ms, b"takeover")
        else:
            group.hand_out(id_, ask, 0, b"takeover")
            group.pending[id_].count(not ask.just_id, not ask.just_id)
            taken.append(id_)
    return 0, taken, deleted


def _may_take(group: Group, id_: int, ask: Ask) -> bool:
    item = group.pending[id_]
    if item.state in (DELAYED, SUSPENDED):
        return ask.force
    return item.state == OWED or ask.now_ms - item.idle_since_ms >= ask.min_idle_ms


def learn(group: Group, ask: Ask, min_idle_ms: int) -> None:
    """Who waits so long before it takes work over may work for so long."""
    if group.leases and group.setting("learn-visibility") != "yes":
        return
    waits_ms = min(min_idle_ms, group.visibility_max_ms)
    group.waits[ask.consumer] = waits_ms
    group.strangers.discard(ask.consumer)
    stays = ask.now_ms >= group.since.get(ask.member, 0) + STAYS_MS
    if not group.leases or (ask.consumer not in group.worked and not stays):
        return
    longer_ms = waits_ms - max(group.visibility_ms, group.learned_ms)
    if longer_ms > 0 and waits_ms - group.learned_ms >= group.learned_ms // 8:
        group.learned_ms = waits_ms
