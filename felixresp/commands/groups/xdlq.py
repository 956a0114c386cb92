"""XDLQ: look at a group's dead letters, put them back, or take them off the list."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial

from felixresp.commands.args import Args, end_id, integer, start_id
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import (
    COUNT_NOT_POSITIVE,
    INVALID_CURSOR,
    LIMIT_NEGATIVE,
    CommandError,
)
from felixresp.commands.groups.xdlq_filters import OPTIONS, Filters
from felixresp.commands.groups.xdlq_reasons import SAMPLE, Reasons
from felixresp.commands.groups.xdlq_scan import MOST, STEP, Look, by_death, by_id, named
from felixresp.commands.incremental import step_by_step
from felixresp.commands.lookup import existing_group
from felixresp.engine.groups.dead_letters import TOO_LATE_MS, DeadLetter, ids_of
from felixresp.engine.groups.dead_letters import discard as discard_letters
from felixresp.engine.groups.dead_letters import redrive as redrive_letters
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID, InvalidID, format_id, parse_id
from felixresp.engine.streams.gaps import gone_among
from felixresp.engine.streams.nodes import decode_fields
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Map, Reply, Simple

_ROWS_MAX = 1000  # SCAN and REASONS answer so many at most.
_SCAN_ROWS = 20
_SCAN_STEPS = 10  # A call does no more, however few it has found.
_REASONS_ROWS = 100
_SCAN_BYTES = 1000  # SCAN shows so much of each name and value.
_SCAN_WORDS = 100  # It shows so many of them.

_HELP = (
    b"XDLQ <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"LIST <key> <groupname> [<start> <end>] [COUNT <count>] [<filter> ...]",
    b"    Show the group's dead letters in ID order.",
    b"SCAN <key> <groupname> <cursor> [COUNT <count>] [<filter> ...]",
    b"    Show them with their entries, newest death first, some at a time.",
    b"REASONS <key> <groupname> [COUNT <count>] [<filter> ...]",
    b"    Count them by reason and cause.",
    b"LEN <key> <groupname>",
    b"    Return how many dead letters the group has.",
    b"REDRIVE <key> <groupname> <id> [<id> ...]",
    b"REDRIVE <key> <groupname> ALL [<filter> ...] [LIMIT <count>] [DRYRUN]",
    b"    Hand the entries out again, with their attempts at 0.",
    b"DISCARD <key> <groupname> <id> [<id> ...]",
    b"DISCARD <key> <groupname> ALL [<filter> ...] [LIMIT <count>] [DRYRUN]",
    b"    Take dead letters off the list; their entries stay in the stream.",
    b"HELP",
    b"    Print this help.",
    b"A filter is one of these:",
    b"    REASON <prefix>, REASONIS <text>, CAUSE <attempts|consumer>,",
    b"    SINCE <ms>, UNTIL <ms>, TEXT <text>",
)

_Verb = Callable[[Group, Iterable[EntryID]], int]


def list_(ctx: Context, args: Args) -> Answer | Unfinished:
    """XDLQ LIST key group [start end] [COUNT count] [REASON prefix] [REASONIS text] [CAUSE cause] [SINCE ms] [UNTIL ms] [TEXT text]"""  # noqa: E501
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    key, name = args.bytes(), args.bytes()
    start, end = MIN_ID, MAX_ID
    if args and (args.peek().upper() not in OPTIONS | {b"COUNT"}):
        start, end = start_id(args.bytes()), end_id(args.bytes())
    filters, count = _narrowed(args)
    walk, shown = by_id(filters, start, end), Entries(0, parts := list[bytes]())

    def step(ctx: Context) -> Reply | None:
        """What was found is encoded at once, as that of a long list takes long."""
        group = existing_group(ctx, key, name)
        left = min(count - shown.count, MOST) if count else MOST
        letters = walk.step(ctx, group, left, Look.PRESENCE)
        gone = _gone(ctx, group, ids_of(letters))
        rows = [Map(_row(each, present=each.id not in gone)) for each in letters]
        parts.append(b"".join([encode(row, ctx.client.resp) for row in rows]))
        shown.count += len(rows)
        return shown if walk.ended or 0 < count == shown.count else None

    return step_by_step(step, ctx)


def scan(ctx: Context, args: Args) -> Answer | Unfinished:
    """XDLQ SCAN key group cursor [COUNT count] [REASON prefix] [REASONIS text] [CAUSE cause] [SINCE ms] [UNTIL ms] [TEXT text]"""  # noqa: E501
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    key, name, cursor = args.bytes(), args.bytes(), args.bytes()
    filters, given = _narrowed(args)
    count = min(given or _SCAN_ROWS, _ROWS_MAX)
    walk, shown, steps = by_death(filters), list[Reply](), 0
    if cursor != b"0":
        walk.looked, place = _read_cursor(cursor)
        walk.place = min(place, walk.place)

    def step(ctx: Context) -> Reply | None:
        nonlocal steps
        steps += 1
        group = existing_group(ctx, key, name)
        for letter in walk.step(ctx, group, count - len(shown), Look.ENTRY):
            shown.append(_row_with_entry(letter, group.stream.entry(letter.id)))
        if walk.ended:
            return [b"0", walk.looked, shown]
        if len(shown) < count and steps < _SCAN_STEPS:
            return None
        return [_cursor(walk.looked, walk.place), walk.looked, shown]

    return step_by_step(step, ctx)


def reasons(ctx: Context, args: Args) -> Answer | Unfinished:
    """XDLQ REASONS key group [COUNT count] [REASON prefix] [REASONIS text] [CAUSE cause] [SINCE ms] [UNTIL ms] [TEXT text]"""  # noqa: E501
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    key, name = args.bytes(), args.bytes()
    filters, count = _narrowed(args)
    sample = existing_group(ctx, key, name).dead_letters.by_death.sample(SAMPLE)
    found, walk = Reasons(sample), by_death(filters)

    def step(ctx: Context) -> Reply | None:
        found.add(walk.step(ctx, existing_group(ctx, key, name), STEP))
        if not walk.ended:
            return None
        return found.rows(min(count or _REASONS_ROWS, _ROWS_MAX))

    return step_by_step(step, ctx)


def len_(ctx: Context, args: Args) -> Reply:
    """XDLQ LEN key group"""
    return len(existing_group(ctx, args.bytes(), args.bytes()).dead_letters.listed)


def redrive(ctx: Context, args: Args) -> Answer | Unfinished:
    """XDLQ REDRIVE key group <id [id ...] | ALL [REASON prefix] [REASONIS text] [CAUSE cause] [SINCE ms] [UNTIL ms] [TEXT text] [LIMIT count] [DRYRUN]>"""  # noqa: E501
    return _for_letters(ctx, args, redrive_letters, Look.PRESENCE)


def discard(ctx: Context, args: Args) -> Answer | Unfinished:
    """XDLQ DISCARD key group <id [id ...] | ALL [REASON prefix] [REASONIS text] [CAUSE cause] [SINCE ms] [UNTIL ms] [TEXT text] [LIMIT count] [DRYRUN]>"""  # noqa: E501
    return _for_letters(ctx, args, discard_letters, Look.NONE)


def help_(_ctx: Context, _args: Args) -> Reply:
    """XDLQ HELP"""
    return [Simple(line) for line in _HELP]


def _narrowed(args: Args) -> tuple[Filters, int]:
    """The filters, and COUNT; 0 where it is not given."""
    filters, count = Filters(), 0
    while args:
        option = args.token()
        if option == b"COUNT" and args:
            count = args.int(error=COUNT_NOT_POSITIVE)
            if count <= 0:
                raise CommandError(COUNT_NOT_POSITIVE)
        else:
            filters.read(option, args)
    return filters, count


def _cursor(looked: int, place: tuple[int, EntryID]) -> bytes:
    """So many letters were looked at, down to the one that died then."""
    return b"%d-%d-%b" % (looked, place[0], format_id(place[1]))


def _read_cursor(word: bytes) -> tuple[int, tuple[int, EntryID]]:
    if word.count(b"-") != 3:
        raise CommandError(INVALID_CURSOR)
    looked, dead_ms, id_ = word.split(b"-", 2)
    try:
        place = integer(dead_ms, INVALID_CURSOR), parse_id(id_)
    except InvalidID:
        raise CommandError(INVALID_CURSOR) from None
    return integer(looked, INVALID_CURSOR), place


def _gone(ctx: Context, group: Group, ids: Sequence[EntryID]) -> Collection[EntryID]:
    """Those whose entries the stream does not have any more."""
    return ctx.at_once(partial(gone_among, group.stream, ids))


def _row(letter: DeadLetter, *, present: bool) -> Sequence[tuple[Reply, Reply]]:
    return (
        (b"id", format_id(letter.id)),
        (b"present", int(present)),
        (b"attempts", letter.attempts),
        (b"cause", letter.cause),
        (b"reason", letter.reason),
        (b"last-consumer", letter.consumer),
        (b"first-delivered", letter.first_delivered_ms),
        (b"dead-at", letter.dead_ms),
        (b"redriven", letter.redriven),
    )


def _row_with_entry(letter: DeadLetter, entry: bytes | None) -> Reply:
    row = _row(letter, present=entry is not None)
    if entry is None:
        return Map((*row, (b"fields", None), (b"cut", 0)))
    words = decode_fields(entry)
    shown = [word[:_SCAN_BYTES] for word in words[:_SCAN_WORDS]]
    return Map((*row, (b"fields", shown), (b"cut", int(shown != words))))


def _for_letters(
    ctx: Context, args: Args, verb: _Verb, look: Look
) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    key, name = args.bytes(), args.bytes()
    if args.peek().upper() != b"ALL":
        ids = [args.id() for _ in range(args.remaining())]
        walk, filters, limit, dry_run = named(ids), Filters(), 0, False
    else:
        filters, limit, dry_run = _chosen(args)
        walk = by_id(filters)
    listed = existing_group(ctx, key, name).dead_letters
    if filters.until_ms > listed.deaths.newest_ms:
        filters.until_ms = TOO_LATE_MS  # So nobody has to look.
    began_ms, done = ctx.now_ms, 0
    latest = {letter.id for letter in listed.died_since(began_ms)}

    def step(ctx: Context) -> Reply | None:
        """Only with letters that were listed when the command came."""
        nonlocal done
        group = existing_group(ctx, key, name)
        letters = walk.step(ctx, group, STEP if dry_run else MOST, look)
        if group.dead_letters.deaths.newest_ms >= began_ms:
            letters = [
                letter
                for letter in letters
                if letter.dead_ms < began_ms or letter.id in latest
            ]
        ids = ids_of(letters)
        if look is Look.PRESENCE and (gone := _gone(ctx, group, ids)):
            ids = [id_ for id_ in ids if id_ not in gone]
        if limit:
            ids = ids[: limit - done]
        done += len(ids) if dry_run else ctx.at_once(partial(verb, group, ids))
        return done if walk.ended or 0 < limit <= done else None

    return step_by_step(step, ctx)


def _chosen(args: Args) -> tuple[Filters, int, bool]:
    """ALL, and what follows: the filters, LIMIT, and whether it is a dry run."""
    args.bytes()
    filters, limit, dry_run = Filters(), 0, False
    while args:
        option = args.token()
        if option == b"LIMIT" and args:
            limit = args.int()
            if limit < 0:
                raise CommandError(LIMIT_NEGATIVE)
        elif option == b"DRYRUN":
            dry_run = True
        else:
            filters.read(option, args)
    return filters, limit, dry_run
