"""XGROUP, which manages groups and consumers, and XEXPLAIN."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from felixresp.commands.args import Args, entry_id, loose_id
from felixresp.commands.context import Context
from felixresp.commands.error_texts import (
    NOT_LEASED,
    SYNTAX,
    XGROUP_NO_KEY,
    CommandError,
    bad_subcommand,
)
from felixresp.commands.groups.action_log import log_action
from felixresp.commands.groups.allowed import ON_GROUP, ON_JOBS, ON_MANY_JOBS, allowed
from felixresp.commands.groups.held_by import held_by, visible_holds
from felixresp.commands.groups.xgroup_config import (
    chosen_settings,
    config,
    measured,
    shown_settings,
)
from felixresp.commands.groups.xjob.history import history_of, may_read_history
from felixresp.commands.help import help_row
from felixresp.commands.lookup import existing_group, managed_group, managed_stream
from felixresp.commands.row import Row, container, one_key
from felixresp.engine.errors import WrongMode
from felixresp.engine.groups import admin
from felixresp.engine.groups.admin import (
    blocked_by,
    expire_due,
    explain,
    move,
    state,
)
from felixresp.engine.groups.consumers.handouts import CANCEL, KILL, Attempt
from felixresp.engine.groups.consumers.members import consumer_named, remove_consumer
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.fields import lane_key
from felixresp.engine.groups.lanes.lookahead import run_due
from felixresp.engine.groups.lanes.reports import (
    count_lanes,
    is_key_paused,
    key_and_blocker,
    last_delivered,
    shown_cursor,
)
from felixresp.engine.groups.replays import (
    first_pending_until,
    first_waiting_until,
    is_replay,
)
from felixresp.engine.groups.stats.joint_deaths import (
    NO_JOINT_DEATH,
    advised_backoff,
    joint_death_of,
)
from felixresp.engine.groups.stats.overview import GroupStatus, blocked_since
from felixresp.engine.groups.timeouts import has_set_timeout
from felixresp.engine.ids import MIN_ID, EntryID, format_id
from felixresp.engine.rates import DIGITS
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.reply import OK, Map, Reply

_COMMAND = b"xgroup"
_CREATE_ARGS_MAX = 8
_SETID_ARGS_MAX = 7

_BUSY_GROUP = b"BUSYGROUP Consumer Group name already exists"
_BAD_ENTRIES_READ = b"ERR value for ENTRIESREAD must be positive or -1"
_SEEK_OUTSIDE = (
    b"ERR The ID is outside the stream: it must be at least just below the oldest "
    b"entry and at most the last ID"
)
_REPLAY_DROPS_JOBS = (
    b"ERR This replay would drop older jobs that are unfinished. Seek further back,"
    b" to before %b"
)
_OR_SETID = b", or use XGROUP SETID, which keeps pending jobs"


def create(ctx: Context, args: Args) -> Reply:
    argv = args.argv
    key, name, position = args.bytes(), args.bytes(), args.bytes()
    make_stream, entries_read = False, None
    while args:
        option = args.token()
        if option == b"MKSTREAM":
            make_stream = True
        elif option == b"ENTRIESREAD" and args:
            entries_read = _parse_entries_read(args)
        else:
            raise bad_subcommand(_COMMAND, argv[1])

    keyspace, db = ctx.keyspace, ctx.client.db
    stream = keyspace.stream(db, key)
    if stream is None and not make_stream:
        raise CommandError(XGROUP_NO_KEY)
    # Redis too looks up the key before it checks for excess arguments.
    if len(argv) > _CREATE_ARGS_MAX:
        raise bad_subcommand(_COMMAND, argv[1])

    last_id = stream.last_id if stream else MIN_ID
    head = last_id if position == b"$" else entry_id(position)
    if stream is None:
        stream = keyspace.create_stream(db, key)
    if name in stream.groups:
        raise CommandError(_BUSY_GROUP)
    keyspace.create_group(stream, name, head, _cap_entries_read(stream, entries_read))
    return OK


def setid(ctx: Context, args: Args) -> Reply:
    argv = args.argv
    key, name, position = args.bytes(), args.bytes(), args.bytes()
    entries_read = None
    while args:
        if args.token() != b"ENTRIESREAD" or not args:
            raise bad_subcommand(_COMMAND, argv[1])
        entries_read = _parse_entries_read(args)

    group = managed_group(ctx, key, name)
    # Redis too looks up the group before it checks for excess arguments.
    if len(argv) > _SETID_ARGS_MAX:
        raise bad_subcommand(_COMMAND, argv[1])

    stream = group.stream
    head = stream.last_id if position == b"$" else loose_id(position)
    is_rewind = head < group.head
    move(group, head, _cap_entries_read(stream, entries_read))
    if is_rewind:
        log_action(ctx, "rewound", key, name)
    group.activity.positioned_ms = ctx.now_ms
    return OK


def destroy(ctx: Context, args: Args) -> Reply:
    stream = managed_stream(ctx, args.bytes())
    group = stream.group(args.bytes())
    if group is None:
        return 0
    ctx.keyspace.destroy_group(group)
    return 1


def createconsumer(ctx: Context, args: Args) -> Reply:
    group = managed_group(ctx, args.bytes(), args.bytes())
    name = args.bytes()
    if name in group.consumers:
        return 0
    consumer_named(group, name, ctx.now_ms)
    return 1


def delconsumer(ctx: Context, args: Args) -> Reply:
    key, name = args.bytes(), args.bytes()
    group = managed_group(ctx, key, name)
    consumer = group.consumers.get(args.bytes())
    if consumer is None:
        return 0

    # In mode lease, users who may not manage the group release only their own claims.
    user = None if ctx.may_manage(key, name) else ctx.user
    return remove_consumer(group, consumer, user, ctx.now_ms)


def _parse_entries_read(args: Args) -> int | None:
    """Parse ENTRIESREAD, where -1 means unknown."""
    entries_read = args.int()
    if entries_read < -1:
        raise CommandError(_BAD_ENTRIES_READ)
    return None if entries_read == -1 else entries_read


def _cap_entries_read(stream: Stream, entries_read: int | None) -> int | None:
    return None if entries_read is None else min(entries_read, stream.entries_added)


_Pair = tuple[bytes, Reply]


def seek(ctx: Context, args: Args) -> Reply:
    key, name = args.bytes(), args.bytes()
    group = managed_group(ctx, key, name)
    head = _parse_seek_position(group.stream, args)
    if args:
        raise CommandError(SYNTAX)

    is_rewind = group.mode.leases and is_replay(group, head)
    if is_rewind or (group.mode.leases and _replays_quiet_time(ctx, group, args.argv)):
        _refuse_to_drop_jobs(group, head)

    try:
        admin.seek(group, head, ctx.now_ms)
    except WrongMode:
        raise CommandError(NOT_LEASED) from None
    if is_rewind:
        log_action(ctx, "rewound", key, name)
    return OK


def _replays_quiet_time(ctx: Context, group: Group, argv: Sequence[bytes]) -> bool:
    """Whether a valid SEEK names a past time since which nothing was added, and the
    group has read everything. Its position then stays, but it is meant to go back."""
    last_id = group.stream.last_id
    if argv[4].upper() != b"TIME" or group.head < last_id:
        return False
    return last_id >> 64 < int(argv[5]) < ctx.wall_ms


def _refuse_to_drop_jobs(group: Group, head: EntryID) -> None:
    """Raise CommandError if jobs up to ``head`` are unfinished."""
    pending_id = first_pending_until(group, head)
    # XGROUP SETID is no way out for jobs in the look-ahead: it skips them too.
    if waiting_id := first_waiting_until(group, head):
        oldest_id = min(waiting_id, pending_id or waiting_id)
        raise CommandError(_REPLAY_DROPS_JOBS % format_id(oldest_id))
    if pending_id:
        raise CommandError(_REPLAY_DROPS_JOBS % format_id(pending_id) + _OR_SETID)


def pause(ctx: Context, args: Args) -> Reply:
    return _set_paused(ctx, args, paused=True)


def resume(ctx: Context, args: Args) -> Reply:
    return _set_paused(ctx, args, paused=False)


def _set_paused(ctx: Context, args: Args, *, paused: bool) -> Reply:
    key, name = args.bytes(), args.bytes()
    group = managed_group(ctx, key, name)
    if paused != group.paused:
        admin.pause(group, ctx.now_ms, paused=paused)
        log_action(ctx, "paused" if paused else "resumed", key, name)
    return OK


def describe(ctx: Context, args: Args) -> Reply:
    group = managed_group(ctx, args.bytes(), args.bytes())
    _catch_up(ctx, group)

    lag = ctx.at_once(lambda: group.lag)
    claimed = group.in_flight - len(group.delayed)
    deadline_ms = group.next_deadline()
    lanes = count_lanes(group)

    pairs: list[_Pair] = [
        (b"head", format_id(ctx.at_once(partial(last_delivered, group)))),
        (b"cursor", format_id(ctx.at_once(partial(shown_cursor, group)))),
        (b"tail", format_id(group.stream.last_id)),
        (b"lag", lag),
        (b"backlog", lag + group.in_flight + len(group.suspended)),
        (b"in-flight", group.in_flight),
        (b"claimed", claimed),
        (b"delayed", len(group.delayed)),
        (b"owed", len(group.owed)),
        (b"dead-letters", len(group.dead_letters.listed)),
        (b"redriven", len(group.dead_letters.redriven)),
        (b"oldest-pending", _oldest_pending(ctx, group)),
        (b"next-deadline", deadline_ms and ctx.to_wall_clock(deadline_ms)),
        (b"blocked-by", list(blocked_by(group))),
        (b"polls-capped", group.activity.polls_capped),
        (b"skipped", group.activity.skipped),
        (b"lapsed-while-connected", group.activity.lapsed_connected),
        (b"mode", group.mode.name.encode()),
        (b"paused", int(group.paused)),
        (b"visibility-ms", max(group.visibility_ms, group.learned_visibility_ms)),
        (b"visibility-learned", int(_is_timeout_learned(group))),
        (b"settings", shown_settings(group)),
        *_status_pairs(ctx, group),
        (b"keys", lanes.keys),
        (b"keys-ready", lanes.ready),
        (b"unseen", lanes.unseen),
        (b"expired", group.activity.expired),
        (b"suspended", len(group.suspended)),
        (b"visibility-set", int(has_set_timeout(group))),
        (b"chosen-settings", chosen_settings(group)),
        (b"measured", measured(ctx, group)),
        (b"history-length", _history_length(ctx, group.stream.key)),
        (b"key-rules", admin.key_rules(group, ctx.now_ms).count),
        (b"has-history", int(_has_history(ctx, group.stream.key))),
    ]
    return Map(tuple(pairs))


def _history_length(ctx: Context, key: bytes) -> int | None:
    if not may_read_history(ctx, b"xjob|scan", key):
        return None
    history = history_of(ctx, key)
    return 0 if history is None else history.length


def _has_history(ctx: Context, key: bytes) -> bool:
    """Whether the queue has a history that the user may list, even an empty one."""
    return may_read_history(ctx, b"xjob|scan", key) and history_of(ctx, key) is not None


def _catch_up(ctx: Context, group: Group) -> None:
    """Do what the group's timer would do now, so that a report is current."""
    ctx.at_once(partial(expire_due, group, ctx.now_ms))
    ctx.at_once(partial(run_due, group, ctx.now_ms))


def _status_pairs(ctx: Context, group: Group) -> Iterator[_Pair]:
    """The group's state as XOVERVIEW shows it, and the user's permitted actions."""
    status = GroupStatus(group, ctx.now_ms, ctx.wall_ms - ctx.now_ms)
    since_ms = status.since_ms(ctx.now_ms)
    blocked_ms = blocked_since(group, next(iter(blocked_by(group)), b""))
    yield b"state", status.name
    yield b"since", since_ms and ctx.to_wall_clock(since_ms)
    yield b"finished", group.activity.finished
    yield b"finished-rate", round(status.finished_rate, DIGITS)
    yield b"blocked-since", blocked_ms and ctx.to_wall_clock(blocked_ms)
    yield b"allowed", allowed(ctx, group.stream.key, group.name, ON_GROUP)
    yield b"allowed-on-jobs", allowed(ctx, group.stream.key, group.name, ON_JOBS)
    on_many = allowed(ctx, group.stream.key, group.name, ON_MANY_JOBS)
    yield b"allowed-on-many-jobs", on_many


def xexplain(ctx: Context, args: Args) -> Reply:
    if args.remaining() > 3:
        raise CommandError(SYNTAX)
    key, name = args.bytes(), args.bytes()
    id_ = entry_id(args.bytes()) if args else None
    group = existing_group(ctx, key, name)
    _catch_up(ctx, group)
    if id_ is None:
        return Map(tuple(_explain_cursor(ctx, group)))
    return Map(tuple(_explain_entry(ctx, group, id_)))


def _parse_seek_position(stream: Stream, args: Args) -> EntryID:
    arg = args.bytes()
    match arg.upper():
        case b"EARLIEST":
            return admin.oldest(stream)
        case b"LATEST":
            return stream.last_id
        case b"TIME" if args:
            return admin.at_time(stream, args.int())

    position = entry_id(arg)
    if not admin.oldest(stream) <= position <= stream.last_id:
        raise CommandError(_SEEK_OUTSIDE)
    return position


def _is_timeout_learned(group: Group) -> bool:
    return group.learned_visibility_ms > group.visibility_ms


def _oldest_pending(ctx: Context, group: Group) -> Reply:
    """Describe the lowest pending entry: the one that holds the cursor back, or a
    redriven one."""
    id_ = next(group.pending_from(), None)
    if id_ is None:
        return None

    first_ms = group.tally(id_).first_ms
    return Map(
        (
            (b"id", format_id(id_)),
            (b"age", max(ctx.now_ms - first_ms, 0) if first_ms else 0),
            (b"state", state(group, id_)),
            (b"holder", group.last_consumer(id_)),
            (b"attempts", group.tally(id_).attempts),
        )
    )


def _explain_cursor(ctx: Context, group: Group) -> list[_Pair]:
    """Explain what holds the cursor back: the first pending entry above it."""
    blocker = next(group.pending_from(group.cursor + 1), None)
    is_held = blocker is not None and (
        blocker <= group.head or group.cursor < group.head
    )
    above_cursor = 0
    if is_held:
        # Count the pending entries in (cursor, head] by subtracting those outside that
        # range. That is quick even if very many entries are suspended.
        below = sum(map(group.pending.__contains__, group.pending_below_cursor))
        above = sum(1 for _ in group.pending_from(group.head + 1))
        above_cursor = len(group.pending) - below - above

    pairs: list[_Pair] = [
        (b"cursor", format_id(ctx.at_once(partial(shown_cursor, group)))),
        (b"head", format_id(ctx.at_once(partial(last_delivered, group)))),
        (b"tail", format_id(group.stream.last_id)),
        (b"pending-above-cursor", above_cursor),
        (b"blocked-by", list(blocked_by(group))),
    ]
    if is_held and blocker is not None:
        pairs.append((b"waits-for", Map(tuple(_explain_entry(ctx, group, blocker)))))
    else:
        pairs.append((b"waits-for", None))
    return pairs + held_by(group.stream, visible_holds(ctx, b"xexplain", group.stream))


def _explain_entry(ctx: Context, group: Group, id_: EntryID) -> list[_Pair]:
    """Return the fields of XEXPLAIN for one entry, or for a scheduled entry's
    ticket."""
    found = ctx.at_once(partial(explain, group, id_))
    present = ctx.at_once(partial(group.stream.contains, id_))

    state, until_ms = found.state, found.until_ms and ctx.to_wall_clock(found.until_ms)
    schedule = None if present else group.stream.schedule
    if schedule and (due_ms := ctx.at_once(partial(schedule.due_ms, id_))):
        state, until_ms = b"scheduled", due_ms

    key, blocker = ctx.at_once(partial(key_and_blocker, group, id_))

    attempts: list[Reply] = [
        Map(tuple(_attempt_pairs(group, a))) for a in found.history
    ]
    if found.held_since_ms:
        current_attempt = (
            (b"consumer", found.consumer),
            (b"began", group.ledger.to_wall_clock(found.held_since_ms)),
            (b"lasted", max(ctx.now_ms - found.held_since_ms, 0)),
            (b"ended", b"standing"),
            (b"reason", b""),
        )
        attempts.append(Map(current_attempt))

    letter = group.dead_letters.listed.get(id_)
    death = NO_JOINT_DEATH if letter is None else joint_death_of(group, letter)

    # A claim that never expires outlasts its worker, so the job may not be running.
    holder = group.consumers.get(found.consumer) if found.held_since_ms else None
    is_disconnected = not (group.mode.leases or holder is None or holder.is_connected)
    return [
        (b"id", format_id(id_)),
        (b"state", state),
        (b"present", int(present)),
        (b"attempts", found.attempts),
        (b"deliveries", found.deliveries),
        (b"first-delivered", group.ledger.to_wall_clock(found.first_ms)),
        (b"consumer", found.consumer),
        (b"user", found.user),
        (b"until", until_ms),
        (b"last-reason", found.reason),
        (b"history", attempts),
        (b"key", key),
        (b"behind", blocker and format_id(blocker)),
        (b"renewed", int(found.is_renewed)),
        (b"died-together", death.jobs),
        (b"advised-backoff", advised_backoff(group, death)),
        (b"key-paused", int(is_key_paused(group, lane_key(key)))),
        (b"disconnected", int(is_disconnected)),
    ]


def _attempt_pairs(group: Group, attempt: Attempt) -> list[_Pair]:
    return [
        (b"consumer", attempt.consumer),
        (b"began", group.ledger.to_wall_clock(attempt.began_ms)),
        (b"lasted", max(attempt.ended_ms - attempt.began_ms, 0)),
        (b"ended", attempt.outcome),
        # For a cancel or a kill, ``reason`` holds an excerpt of the entry instead.
        (b"reason", b"" if attempt.outcome in (CANCEL, KILL) else attempt.reason),
    ]


ROWS: tuple[Row, ...] = (
    Row("XEXPLAIN key group [id]",
        xexplain, -3, "readonly @stream @consume", one_key("RO access"),
        "stream", "0.1.0", "O(log N)",
        "Explains what blocks a group's cursor, or an entry's state and attempts."),
    container("XGROUP", "stream", "5.0.0", "Manages consumer groups."),
    Row("XGROUP|CONFIG <GET | SET | RESET> key group [pattern [pattern ...] |"
        " name value [name value ...] | name [name ...]]",
        config, -5, "write @stream @manage", one_key("RW update", at=3),
        "stream", "0.1.0", "O(N) where N is the number of settings",
        "Reads, changes or resets a group's settings."),
    Row("XGROUP|CREATE key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]",
        create, -5, "write denyoom @stream @manage", one_key("RW insert", at=2),
        "stream", "5.0.0", "O(log N)", "Creates a consumer group."),
    Row("XGROUP|CREATECONSUMER key group consumer",
        createconsumer, 5, "write denyoom @stream @consume",
        one_key("RW insert", at=2),
        "stream", "6.2.0", "O(1)", "Adds a consumer to a group."),
    Row("XGROUP|DELCONSUMER key group consumer",
        delconsumer, 5, "write @stream @consume", one_key("RW delete", at=2),
        "stream", "5.0.0", "O(N) where N is the number of its claims",
        "Deletes a consumer; in mode `lease` its entries are redelivered."),
    Row("XGROUP|DESCRIBE key group",
        describe, 4, "readonly @stream @consume", one_key("RO access", at=2),
        "stream", "0.1.0", "O(log N)",
        "Returns a group's state, counts and settings, and what blocks it."),
    Row("XGROUP|DESTROY key group",
        destroy, 4, "write @stream @manage", one_key("RW delete", at=2),
        "stream", "5.0.0", "O(1)",
        "Deletes a group, with its claims and dead letters."),
    help_row("XGROUP", "stream", "5.0.0", "@stream"),
    Row("XGROUP|PAUSE key group",
        pause, 4, "write @stream @manage", one_key("RW update", at=2),
        "stream", "0.1.0", "O(1)",
        "Pauses a group's deliveries; acknowledgements still work."),
    Row("XGROUP|RESUME key group",
        resume, 4, "write @stream @manage", one_key("RW update", at=2),
        "stream", "0.1.0", "O(1)", "Resumes a paused group's deliveries."),
    Row("XGROUP|SEEK key group <EARLIEST | LATEST | id | TIME unix-time-milliseconds>",
        seek, -5, "write @stream @manage", one_key("RW update", at=2),
        "stream", "0.1.0", "O(N) where N is the number of pending entries",
        "Moves a group to an ID or a time, and drops all its claims."),
    Row("XGROUP|SETID key group <id | $> [ENTRIESREAD entries-read]",
        setid, -5, "write @stream @manage", one_key("RW update", at=2),
        "stream", "5.0.0", "O(log N)", "Sets the ID after which a group delivers."),
)  # fmt: skip
