"""The random steps: each sends a command, and does the same to the model."""

from __future__ import annotations

import copy
from dataclasses import replace
from itertools import chain
from operator import eq

from felixresp.engine.ids import format_id
from tests.simulation.promises import Promise, require, same
from tests.simulation.scheduling.model import (
    CLAIMED,
    HELD,
    OWED,
    SUSPENDED,
    UNTIL_RESUMED,
    VISIBILITY_MS,
    Cron,
    Fields,
    Group,
    Limits,
    Pending,
    Rule,
)
from tests.simulation.scheduling.polls import Poll, Turns
from tests.simulation.scheduling.world import (
    CLOCK_ERROR_MS,
    KEY,
    World,
    next_run_ms,
    parse_id,
)

LONGEST_WINDOW_MS = 700
KEYS = ("", "a", "a", "a", "b", "b", "c", "a key of over thirty-two bytes, so hashed")
PRIORITIES = ("", "0", "0", "1", "1", "-1", "500", "high")


def _group(world: World) -> tuple[str, Group]:
    return world.random.choice(sorted(world.model.groups.items()))


def _some(world: World, ids: set[int]) -> list[int]:
    return world.random.sample(sorted(ids), min(len(ids), world.random.randint(1, 3)))


def _ids(ids: list[int]) -> list[str]:
    return [format_id(id_).decode() for id_ in ids]


# --- settings


def configure_stream(world: World) -> None:
    model, choice = world.model, world.random.choice
    field = choice(["", "unique", "unique"])
    if field != model.unique_field:
        model.unique_field, model.unique = field, {}
    model.retention = choice(["limits", "acked", "queue"])
    model.max_backlog = choice([0, 0, 0, 8])
    words = "UNIQUE-FIELD", field, "RETENTION", model.retention, "DUE-FIELD", "due"
    reply = world.call("XCFGSET", KEY, *words, "MAX-BACKLOG", model.max_backlog)
    same(Promise.SAME_REPLY, reply, "OK")


def create_group(world: World, name: str) -> None:
    entries = world.model.entries
    world.call("XGROUP", "CREATE", KEY, name, 0, "MKSTREAM")
    breaker = world.random.choice([None, None, None, (2, 300)])
    group = Group(entries, Limits(breaker=breaker), set(entries))
    world.model.groups[name] = group
    _configure(world, name, group)


def configure_group(world: World) -> None:
    _pass(world, LONGEST_WINDOW_MS)  # What was counted for the old rates is then over.
    _configure(world, *_group(world))


def _configure(world: World, name: str, group: Group) -> None:
    choice = world.random.choice
    group.limits = Limits(
        key_field=choice(["", "k", "k", "k", "other"]),
        priority_field=choice(["", "p"]),
        key_max_in_flight=choice([0, 1, 1, 2]),
        rate=choice([None, None, None, (3, 200)]),
        key_rate=choice([None, None, (1, 100), (2, LONGEST_WINDOW_MS)]),
        breaker=group.limits.breaker,
        max_age_ms=choice([0, 0, 0, 900]),
        max_attempts=group.limits.max_attempts or choice([0, 3, 3]),
        poison_isolation=choice(["yes", "yes", "yes", "no"]),
    )
    reply = world.call("XGROUP", "CONFIG", "SET", KEY, name, *group.limits.words())
    same(Promise.SAME_REPLY, reply, "OK")
    world.turns.clear()


# --- rules of single keys


def _key(world: World, group: Group) -> str:
    return world.random.choice("xy" if group.limits.key_field == "other" else KEYS[1:])


def pause_key(world: World) -> None:
    name, group = _group(world)
    key, for_ms = _key(world, group), world.random.choice([0, 0, 100, 400, 1500])
    until_ms = world.node.wall_ms + for_ms if for_ms else UNTIL_RESUMED
    rule = replace(group.rule(key), until_ms=max(group.rule(key).until_ms, until_ms))
    options = ["FOR", for_ms] if for_ms else []
    reply = world.call("XGROUP", "PAUSEKEY", KEY, name, key, *options)
    _follow_rule(group, key, rule, reply)


def resume_key(world: World) -> None:
    name, group = _group(world)
    paused = filter(group.is_paused, group.rules)
    key = world.random.choice([_key(world, group), *paused])
    reply = world.call("XGROUP", "RESUMEKEY", KEY, name, key)
    _follow_rule(group, key, replace(group.rule(key), until_ms=0), reply)


def limit_key(world: World) -> None:
    name, group = _group(world)
    key, in_flight = _key(world, group), world.random.randint(0, 3)
    rate = world.random.randint(0, 3) if group.limits.key_rate else 0
    options = ["INFLIGHT", in_flight] * bool(in_flight) + ["RATE", rate] * bool(rate)
    reply = world.call("XGROUP", "LIMITKEY", KEY, name, key, *options)
    _follow_rule(group, key, Rule(group.rule(key).until_ms, in_flight, rate), reply)


def _follow_rule(group: Group, key: str, rule: Rule, reply: object) -> None:
    if group.limits.key_field:
        same(Promise.SAME_REPLY, reply, int(rule != group.rule(key)))
        group.rules[key] = rule
        if reply:
            group.ended_ms.clear()
    else:
        require(Promise.SAME_REPLY, "has no keys" in str(reply), reply)


# --- producing


def _job(world: World) -> tuple[Fields, int]:
    """Random fields, and their due time if that is in the future."""
    choice, wall_ms = world.random.choice, world.node.wall_ms
    world.serial += 1
    fields = {"n": str(world.serial), "k": choice(KEYS), "p": choice(PRIORITIES)}
    fields |= {"other": choice("xy"), "unique": choice(["", "", "", "u1", "u2"])}
    delay_ms = choice([0] * 10 + [-5, 1, 300, 300, 2000, 10**10])
    if delay_ms:
        relative = delay_ms > 0 and choice([True, False])
        fields["due"] = f"+{delay_ms}" if relative else str(wall_ms + delay_ms)
    return fields, wall_ms + delay_ms if delay_ms > 0 else 0


def _check_added(
    world: World, reply: str, fields: Fields, due_ms: int, *, limited: bool = True
) -> None:
    model = world.model
    twin = model.absorber(fields, world.node.wall_ms)
    if twin is not None and (reply == _ids([twin])[0] or twin not in model.forgettable):
        same(Promise.UNIQUE, reply, _ids([twin])[0])
        world.counts["absorbed"] += 1
        return
    # The engine may count owed entries that were deleted.
    exact = all(g.having(OWED) == g.owed for g in model.groups.values())
    full = limited and model.is_full(later=bool(due_ms))
    if exact or full:
        same(Promise.BACKLOG_LIMIT, reply.startswith("!FULL"), full)
    if reply.startswith("!FULL"):
        world.counts["refused"] += 1
        return
    id_ = parse_id(reply)
    require(Promise.UNIQUE, id_ > model.last_id, reply)
    model.last_id = id_
    if due_ms:
        model.scheduled[id_] = due_ms, fields
    else:
        model.append(id_, fields)
    model.remember(id_, fields)


def add(world: World) -> None:
    for _ in range(world.random.choice([1, 1, 3, 6])):
        fields, due_ms = _job(world)
        reply = world.call("XADD", KEY, "*", *chain(*fields.items()))
        _check_added(world, reply, fields, due_ms)


def set_cron(world: World) -> None:
    name, period_s = world.random.choice("xy"), world.random.choice([1, 2])
    cron, wall_ms = world.model.cron, world.node.wall_ms
    if name in cron and world.random.random() < 0.6:
        same(Promise.SAME_REPLY, world.call("XCRON", "DEL", KEY, name), 1)
        del cron[name]
        return
    fields = {"cron": name, "k": "a", "unique": world.random.choice(["", name])}
    set_back = name in cron and cron[name].set_or_ran_ms - wall_ms > CLOCK_ERROR_MS
    if name not in cron or cron[name].period_s != period_s or set_back:
        cron[name] = Cron(period_s, next_run_ms(period_s, wall_ms), wall_ms, fields)
    cron[name].fields = fields
    line, words = f"*/{period_s} * * * * *", chain(*fields.items())
    reply = world.call("XCRON", "SET", KEY, name, line, "STAMP", "at", "FIELDS", *words)
    same(Promise.CRON_ONCE, reply, cron[name].next_ms)


# --- consuming


def poll(world: World) -> None:
    _poll(world, *_group(world), world.random.choice([1, 1, 2, 5]))


def lose_batches(world: World) -> None:
    """Workers die with what they got, until last attempts meet new entries."""
    name, group = _group(world)
    was_settled = world.settled  # Otherwise the look-ahead may lag, whatever fires.
    for attempt in range(group.limits.max_attempts):
        if attempt:
            add(world)
            world.note_commit()
            world.log.append(f"wait {VISIBILITY_MS} ms")
            _pass(world, VISIBILITY_MS)
        if not was_settled:
            world.settled = False
            world.turns.clear()
        _poll(world, name, group, 5)
        world.note_commit()


def _poll(world: World, name: str, group: Group, count: int) -> None:
    no_ack = False
    if group.limits.breaker is None and world.random.random() < 0.5:
        no_ack = world.random.random() < 0.2
        words = "GROUP", name, "c", "COUNT", count, *["NOACK"] * no_ack
        reply = world.call("XREADGROUP", *words, "STREAMS", KEY, ">")
        rows = reply[0][1] if isinstance(reply, list) else []
    else:
        rows = world.call("XPOLL", KEY, name, "c", "COUNT", count)
    ids = [parse_id(row[0]) for row in rows]
    if not ids:  # At once: the checks below may wake the reader.
        world.node.waiting.add(name)
    for id_, row in zip(ids, rows, strict=True):
        same(Promise.PAYLOAD, row[1], list(chain(*group.entries[id_].items())))
        require(Promise.MAX_AGE, not group.is_too_old(id_, world.node.wall_ms), id_)
    exact = _follow_dropped(world, name, group) and world.settled
    turns = world.turns.setdefault(name, Turns()) if exact else None
    world.serial += 1
    world.counts["last attempts to isolate"] += sum(map(group.goes_alone, ids))
    Poll(group, world.node.now_ms, world.serial, no_ack, turns).check(ids, count)
    world.counts["handed out"] += len(ids)
    world.counts["polls checked exactly"] += exact


def poll_expired(world: World) -> None:
    """Fetch and acknowledge old entries, which changes no rate and no breaker."""
    name, group = _group(world)
    old = {i for i in group.new | group.owed if group.is_too_old(i, world.node.wall_ms)}
    if not old or not world.settled:
        return
    count = world.random.randint(1, len(old))
    rows = world.call("XPOLL", KEY, name, "c", "COUNT", count, "EXPIRED")
    ids = {parse_id(row[0]) for row in rows if row[2][-2] == "expired"}
    require(Promise.MAX_AGE, len(ids) == count and ids <= old, rows)
    same(Promise.SAME_REPLY, world.call("XACK", KEY, name, *_ids(sorted(ids))), count)
    for id_ in ids:
        group.finish(id_)
    world.turns.clear()
    world.counts["fetched as expired"] += count


def _follow_dropped(world: World, name: str, group: Group) -> bool:
    """A poll may finish old entries, and end exhausted ones. False if there are any."""
    exact = True
    for id_ in group.new | group.owed:
        too_old = group.is_too_old(id_, world.node.wall_ms)
        if too_old or group.is_exhausted(id_):
            exact, state = False, world.state(name, id_)
            world.turns.clear()
            if state == "finished":
                require(Promise.MAX_AGE, too_old, id_)
                group.finish(id_)
                world.counts["expired"] += 1
            elif state == "dead":
                require(Promise.BOUND, group.is_exhausted(id_), id_)
                group.kill(id_)
    return exact


def ack(world: World) -> None:
    name, group = _group(world)
    if ids := _some(world, group.having(*HELD) | group.owed):
        # An unstarted entry may have absorbed a duplicate, which its ack would lose.
        is_unique = bool(world.model.unique_field)
        done = [id_ for id_ in ids if not (is_unique and group.is_undelivered(id_))]
        same(Promise.SAME_REPLY, world.call("XACK", KEY, name, *_ids(ids)), len(done))
        for id_ in done:
            group.acknowledge(id_)


def ack_new(world: World) -> None:
    """As a worker does whose delivery a crash lost."""
    name, group = _group(world)
    for id_ in _some(world, group.new)[:1]:
        if world.call("XACK", KEY, name, *_ids([id_])):
            require(Promise.UNIQUE, not world.model.unique_field, id_)
            group.acknowledge(id_)
            world.turns.clear()


def ack_and_add(world: World) -> None:
    name, group = _group(world)
    finished = {id_ for id_ in group.entries if not group.needs(id_)}
    for id_ in _some(world, group.having(CLAIMED) | set(_some(world, finished)))[:1]:
        fields, due_ms = _job(world)
        words = *_ids([id_]), KEY, *chain(*fields.items())
        reply = world.call("XACKADD", KEY, name, *words)
        same(Promise.SAME_REPLY, reply is None, id_ in finished)
        if reply is not None:
            group.acknowledge(id_)
            _check_added(world, reply, fields, due_ms, limited=False)


def nack(world: World) -> None:
    name, group = _group(world)
    now_ms, choice = world.node.now_ms, world.random.choice
    mode = choice(["SILENT", "SILENT", "FAIL", "FAIL", "FAIL", "FATAL"])
    delay_ms = 0 if mode == "FATAL" else choice([0, 400])
    if not (ids := _some(world, group.having(CLAIMED))):
        return
    words = "IDS", len(ids), *_ids(ids), *(["DELAY", delay_ms] if delay_ms else [])
    is_unstarted = mode == "SILENT" and not delay_ms and choice([True, True, False])
    words += ("UNSTARTED",) * is_unstarted
    same(Promise.SAME_REPLY, world.call("XNACK", KEY, name, mode, *words), len(ids))
    for id_ in ids:
        item = group.pending[id_]
        if is_unstarted and item.is_first_claim:
            item.may_have_started = False
        if mode == "SILENT":
            item.attempts -= 1
            group.refund(id_)
            if name in world.turns:
                world.turns[name].give_back(group.limits.key(item.fields))
        else:
            item.nacked = True
            group.count_failure(now_ms)
        if mode == "FATAL":
            group.kill(id_)
        else:
            group.retry(id_, now_ms + delay_ms if delay_ms else 0)


def suspend(world: World) -> None:
    """A suspension refunds no rate, and an entry's first closes the breaker."""
    name, group = _group(world)
    for id_ in _some(world, group.having(SUSPENDED))[:1]:
        require(
            Promise.SAME_REPLY, world.call("XJOB", "RUN", KEY, name, *_ids([id_])), id_
        )
        group.pending[id_].state = OWED
    if ids := _some(world, group.having(CLAIMED)):
        words = "SILENT", "IDS", len(ids), *_ids(ids), "DELAY", 400, "SUSPEND"
        same(Promise.SAME_REPLY, world.call("XNACK", KEY, name, *words), len(ids))
        for id_ in ids:
            group.suspend(id_, world.node.now_ms + 400)


def autoclaim(world: World) -> None:
    """With lanes, XAUTOCLAIM takes over claims, but no owed or paused entry."""
    name, group = _group(world)
    if not group.limits.has_lanes or group.limits.breaker is not None:
        return
    world.call("XGROUP", "DESCRIBE", KEY, name)  # New lanes read the claims' keys.
    claimed = {
        id_
        for id_ in group.having(CLAIMED)
        if id_ not in group.entries or not group.is_paused(group.key(id_))
    }
    reply = world.call("XAUTOCLAIM", KEY, name, "c", 0, 0, "COUNT", 1000, "JUSTID")
    same(Promise.KEY_LIMIT, set(map(parse_id, reply[1])), claimed & set(group.entries))
    for id_ in claimed:
        group.refundable.pop(id_, None)
        group.pending[id_].nacked = False
        group.pending[id_].until_ms = world.node.now_ms + VISIBILITY_MS
        if id_ not in group.entries:
            group.finish(id_)


# --- administering


def redrive(world: World) -> None:
    name, group = _group(world)
    if ids := _some(world, group.dead & group.entries.keys()):
        reply = world.call("XDLQ", "REDRIVE", KEY, name, *_ids(ids))
        same(Promise.SAME_REPLY, reply, len(ids))
        group.dead -= set(ids)
        group.pending |= {
            id_: Pending(group.entries[id_], redriven=True) for id_ in ids
        }


def delete(world: World) -> None:
    model = world.model
    if ids := _some(world, {*model.entries, *model.scheduled}):
        same(Promise.SAME_REPLY, world.call("XDEL", KEY, *_ids(ids)), len(ids))
        for id_ in ids:
            model.delete(id_)
        world.turns.clear()


def delete_unneeded(world: World) -> None:
    model = world.model
    for id_ in _some(world, set(model.entries)):
        reply = world.call("XDELEX", KEY, "ACKED", "IDS", 1, *_ids([id_]))
        same(Promise.NEEDED_KEPT, reply, [2 if model.is_needed(id_) else 1])
        if reply == [1]:
            model.delete(id_)


def trim(world: World) -> None:
    model, length = world.model, world.random.randint(0, 12)
    policy = world.random.choice([[], [], ["KEEPREF"], ["ACKED"]])
    removed = world.call("XTRIM", KEY, "MAXLEN", length, *policy)
    spares = policy == ["ACKED"] or (not policy and model.retention != "limits")
    free = [i for i in sorted(model.entries) if not (spares and model.is_needed(i))]
    surplus = free[: max(0, len(model.entries) - length)]
    # As in Redis, the trim may stop at a node that has a needed entry.
    front = sum(map(eq, surplus, sorted(model.entries), strict=False))
    require(Promise.NEEDED_KEPT, front <= removed <= len(surplus), (removed, surplus))
    for id_ in surplus[:removed]:
        model.delete(id_)
    world.turns.clear()


def move_group(world: World) -> None:
    name, group = _group(world)
    for place in _some(world, set(group.entries))[:1]:
        command = world.random.choice(["SEEK", "SETID"])
        reply = world.call("XGROUP", command, KEY, name, *_ids([place]))
        if "would drop older jobs" in str(reply):
            pending = {i for i, item in group.pending.items() if not item.redriven}
            unfinished = (pending | group.new) & group.entries.keys()
            require(
                Promise.SAME_REPLY, min(unfinished, default=place + 1) <= place, reply
            )
            return
        if command == "SEEK":
            kept = {i: item for i, item in group.pending.items() if item.redriven}
            group.pending = {
                i: Pending(p.fields, redriven=True) for i, p in kept.items()
            }
        group.refundable.clear()
        after = {id_ for id_ in group.entries if id_ > place}
        group.new = after - group.pending.keys() - group.dead
        if command == "SETID":  # What was finished above the head stays so.
            unsure = group.new & group.ahead
            group.new -= {i for i in unsure if world.state(name, i) == "finished"}
        group.ahead |= after - group.new
        world.turns.clear()


# --- time and restarts


def _pass(world: World, passed_ms: int) -> None:
    """Timers fire at their time."""
    node = world.node
    end_ms = node.now_ms + passed_ms
    while node.now_ms < end_ms:
        deadlines = chain(*(g.deadlines() for g in world.model.groups.values()))
        step_ms = min([*deadlines, end_ms]) - node.now_ms
        node.now_ms += step_ms
        node.wall_ms += step_ms
        world.end_pauses()
        world.settle()
        world.check_groups()
        world.check_stream()


def wait(world: World) -> None:
    passed_ms = world.random.choice([1, 99, 100, 300, 1100])
    model = world.model
    unneeded = {id_ for id_ in model.entries if not model.is_needed(id_)}
    world.log.append(f"wait {passed_ms} ms")
    _pass(world, passed_ms)
    if model.retention == "queue" and passed_ms > 1000:
        require(Promise.QUEUE_EMPTIED, not unneeded & model.entries.keys(), unneeded)


def jump_clock(world: World) -> None:
    jump_ms = world.random.choice([-3000, -500, 500, 5000, -(10**8)])
    world.log.append(f"the clock jumps {jump_ms} ms")
    world.node.jump_clock(jump_ms)
    world.end_pauses()


def checkpoint(world: World) -> None:
    """Some of it; the rest comes later, or never."""
    world.log.append("checkpoint")
    for _ in range(world.random.randint(1, 6)):
        world.node.continue_checkpoint()


def restart(world: World) -> None:
    world.log.append("restart")
    world.node.restart()
    _begin_anew(world, claims_kept=True)


def crash(world: World) -> None:
    world.log.append("crash")
    world.node.crash()
    world.model = copy.deepcopy(world.durable)
    _begin_anew(world, claims_kept=False)
    world.fire_timers()  # Delays may have ended since the last commit.


def copy_stream(world: World) -> None:
    """COPY takes the state along as DUMP and RESTORE do."""
    same(Promise.SAME_REPLY, world.call("COPY", KEY, "copy"), 1)
    world.call("RENAME", "copy", KEY)
    for group in world.model.groups.values():
        group.handed = []
    _begin_anew(world, claims_kept=False)


def _begin_anew(world: World, *, claims_kept: bool) -> None:
    world.turns.clear()
    for group in world.model.groups.values():
        group.restart()
        for id_ in () if claims_kept else group.having(CLAIMED):
            group.pending[id_].state = OWED
            group.pending[id_].nacked = False


WEIGHTS = {
    add: 20,
    poll: 30,
    ack: 12,
    nack: 10,
    suspend: 4,
    wait: 8,
    checkpoint: 4,
    ack_and_add: 2,
    lose_batches: 2,
    poll_expired: 4,
    redrive: 3,
    pause_key: 5,
    resume_key: 4,
    limit_key: 3,
    delete: 2,
    delete_unneeded: 1,
    **dict.fromkeys([ack_new, autoclaim, trim, move_group, set_cron, jump_clock], 1),
    **dict.fromkeys(
        [configure_stream, configure_group, restart, crash, copy_stream], 1
    ),
}
