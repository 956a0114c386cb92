"""What happened to one entry?"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from felixresp.client.details import Attempt, Description, EntryStory, Letter
from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import read_map
from felixresp.display.escaping import whole_characters
from felixresp.display.explanations import entry_state
from felixresp.web.field_values import Value, read_value
from felixresp.web.visit import Page, Visit

_FIELDS_MAX, _NAME_BYTES = 200, 1024
_TEXT_MAX = 2**20  # After so many characters, no more fields are shown.
_PENDING = ("claimed", "reserved", "delayed", "owed")
_LEAST = 0.5  # A bar is so wide at least, in percent.


@dataclass(frozen=True, slots=True)
class Row:
    number: int
    attempt: Attempt
    waited: int  # After it, in milliseconds.
    left: float  # Where its bar begins and how wide it is, in percent.
    width: float


async def entry(visit: Visit) -> Page:
    place, id_ = (visit.name("key"), visit.name("group")), visit.name("id")
    now = await visit.now()
    story = read_map(EntryStory, await visit.ask("XEXPLAIN", *place, id_))
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *place))
    letter = await _letter(visit, place, id_) if story.state == "dead" else None
    attempts_max = int(group.settings.get("max-attempts", 0))
    word, why = entry_state(story, letter, attempts_max, now, group.blocked_by)
    facts = {
        "key": place[0],
        "name": place[1],
        "id": id_,
        "story": story,
        "word": word,
        "why": why,
        "buttons": _buttons(story, group.allowed),
        "attempts_max": attempts_max,
        "rows": _rows(story),
        **await _fields(visit, place[0], id_),
    }
    return Page("entry.html", facts, now)


async def _letter(
    visit: Visit, place: tuple[bytes, bytes], id_: bytes
) -> Letter | None:
    rows = await visit.ask("XDLQ", "LIST", *place, id_, id_)
    return read_map(Letter, rows[0]) if rows else None


async def _fields(visit: Visit, key: bytes, id_: bytes) -> dict[str, object]:
    """Who may look at a group may perhaps not read its stream."""
    try:
        found = await visit.ask("XRANGE", key, id_, id_)
    except ReplyError as error:
        return {"fields": (), "left_out": 0, "unread": str(error)}
    words: Sequence[bytes] = found[0][1] if found else ()
    pairs: list[tuple[bytes, Value]] = []
    room = _TEXT_MAX
    for name, value in zip(words[::2], words[1::2], strict=True):
        if len(pairs) == _FIELDS_MAX or room <= 0:
            break
        pairs.append((whole_characters(name[:_NAME_BYTES]), read_value(value)))
        room -= len(pairs[-1][1].text)
    return {"fields": pairs, "left_out": len(words) // 2 - len(pairs), "unread": ""}


def _buttons(story: EntryStory, allowed: Sequence[str]) -> Sequence[str]:
    """What one can do with it, as the question has it."""
    if story.state == "dead":
        back = ["redrive"] if story.present else []
        return [do for do in (*back, "discard") if do in allowed]
    return ["give-up"] if story.state in _PENDING and "nack" in allowed else []


def _rows(story: EntryStory) -> Sequence[Row]:
    """Of an entry with very many attempts only the last ones are known."""
    history = story.history
    if not history:
        return []
    began = history[0].began
    whole = max(history[-1].began + history[-1].lasted - began, 1)
    first = max(story.attempts - len(history), 0) + 1
    rows = []
    for i, one in enumerate(history):
        next_ = history[i + 1].began if i + 1 < len(history) else 0
        width = max(100 * one.lasted / whole, _LEAST)
        left = min(100 * (one.began - began) / whole, 100 - width)
        waited = max(next_ - one.began - one.lasted, 0) if next_ else 0
        rows.append(Row(first + i, one, waited, max(left, 0), width))
    return rows
