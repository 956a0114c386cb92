"""``felixresp copy``: the keys of a running server to another one, again and again.

A later run takes what changed since the one before, also what was deleted. It writes
nothing that an earlier one did not write, unless the key is new to the target.
"""

from __future__ import annotations

import argparse
import re
import signal
import sqlite3
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path

from felixresp.cli.copy.notes import Note, Notes
from felixresp.cli.copy.stream_copy import StreamCopy
from felixresp.cli.copy.stream_info import StreamFacts, read_facts
from felixresp.cli.copy.unchanged import unchanged
from felixresp.cli.copy.value_copy import CHANGED, ValueCopy, read_marks
from felixresp.cli.failures import Parser, fail
from felixresp.cli.output.progress import Report
from felixresp.client.connection import checked
from felixresp.client.endpoint import Endpoint
from felixresp.client.errors import FatalError, ReplyError
from felixresp.commands.glob import matches

_DESCRIPTION = (
    "Copy keys from one running server to another; each can be felixresp, Redis or"
    " Valkey. Running it again copies only the changes. See docs/from-redis.md."
)
_PASSWORDS = "FELIXRESP_SOURCE_PASSWORD", "FELIXRESP_TARGET_PASSWORD"
_EPILOG = (
    "A URL is redis://USER@HOST:PORT/DATABASE, rediss://... or unix://PATH. Passwords"
    " can be given in {} and {}; otherwise you are prompted. Exits with status 1 if"
    " any key was skipped."
).format(*_PASSWORDS)
_SCAN = 1000  # A step of SCAN holds up nobody.
_DUMP_BYTES = 64 * 2**20  # To read more at once would hold up the source.
_TYPES_HERE = b"string", b"stream"
_INTERRUPTED = 130


def run(words: Sequence[str]) -> int:
    """The exit status."""
    given = parser().parse_args(words)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with (
            closing(Endpoint(given.source, _PASSWORDS[0])) as source,
            closing(Endpoint(given.target, _PASSWORDS[1])) as target,
        ):
            return _run(source, target, given)
    except (FatalError, ReplyError) as error:
        return fail(error)
    except KeyboardInterrupt:
        print("felixresp: stopped; the same command goes on from here", file=sys.stderr)
        return _INTERRUPTED


def parser() -> argparse.ArgumentParser:
    made = Parser(prog="felixresp copy", description=_DESCRIPTION, epilog=_EPILOG)
    made.add_argument("source", help="URL of the server to copy from")
    made.add_argument("target", help="URL of the server to copy to")
    made.add_argument(
        "--match",
        default="*",
        metavar="PATTERN",
        help="copy only keys that match this glob pattern, e.g. 'jobs*' (default: all)",
    )
    made.add_argument(
        "--replace",
        action="store_true",
        help="also overwrite target keys that an earlier run did not write, or that"
        " have changed since",
    )
    made.add_argument(
        "--node-only",
        action="store_true",
        help="accept a Redis Cluster node as the source, and copy that node's keys",
    )
    made.add_argument(
        "--notes",
        type=Path,
        metavar="FILE",
        help="state file that records what was copied, for the next run (default: a"
        " file in the current directory, named after the two servers)",
    )
    return made


def _check(source: Endpoint, target: Endpoint, given: argparse.Namespace) -> None:
    if source.is_shard and not given.node_only:
        msg = (
            f"{source.name} is one node of a Redis Cluster, and has only some of its"
            " keys: copy from each primary with --node-only"
        )
        raise FatalError(msg)
    if target.is_shard:
        msg = (
            f"{target.name} is one node of a Redis Cluster, and takes only some keys:"
            " copy to a single Redis, then use redis-cli --cluster import"
        )
        raise FatalError(msg)
    if source.place is not None and source.place == target.place:
        msg = f"{source.name} and {target.name} are the same server: name another one"
        raise FatalError(msg)
    if given.replace and None in (source.place, target.place):
        msg = (
            "--replace needs the right to run INFO on both servers, to be sure that"
            " they are two: grant +info"
        )
        raise FatalError(msg)


def _run(source: Endpoint, target: Endpoint, given: argparse.Namespace) -> int:
    _check(source, target, given)
    path = given.notes or _notes_path(source.name, target.name)
    notes = Notes(path, source.name, target.name)
    try:
        copy = _Copy(source, target, notes, replace=given.replace)
        copy.run(given.match.encode("utf-8", "surrogateescape"))
    except FatalError as error:
        msg = f"{error}; the same command goes on from here"
        raise FatalError(msg) from None
    except sqlite3.Error as error:
        msg = f"cannot write the notes in {path}: {error}; mend that and run it again"
        raise FatalError(msg) from None
    finally:
        notes.close()
    report = copy.report
    print(f"{report.line() or 'no keys'}; {path} has the notes for the next run")
    if others := source.other_databases():
        print(f"not asked for: {', '.join(others)} of {source.name}")
    for line in report.omitted():
        print(f"not copied of {line}")
    for line in report.left():
        print(f"left {line}", file=sys.stderr)
    return 0 if report.is_whole else 1


def _notes_path(*names: str) -> Path:
    places = [re.sub(r"^\w+:/+", "", name) for name in names]
    ends = [re.sub(r"[^\w.]+", "-", place) for place in places]
    return Path(f"felixresp-copy-{ends[0]}-to-{ends[1]}.notes"[-200:])


class _Copy:
    def __init__(
        self, source: Endpoint, target: Endpoint, notes: Notes, *, replace: bool
    ) -> None:
        self.report = Report()
        self._source = source
        self._target = target
        self._notes = notes
        self._replace = replace
        self._values = ValueCopy(source, target, notes, self.report, replace=replace)
        self._streams = StreamCopy(source, target, self.report)
        self._same_make = source.is_felixresp == target.is_felixresp

    def run(self, pattern: bytes) -> None:
        cursor = b""
        while cursor != b"0":
            words = "SCAN", cursor or 0, "MATCH", pattern, "COUNT", _SCAN
            cursor, keys = self._source.ask(*words)
            if changed := self._changed(list(dict.fromkeys(keys))):
                self._copy_keys(changed)
        for unseen in self._notes.unseen():
            keys = [key for key in unseen if matches(pattern, key)]
            kinds = self._kinds(self._source, keys)
            gone = [key for key, kind in kinds.items() if kind == b"none"]
            self._delete(gone, "the source has it no more, but the target changed it")

    def _changed(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        self._notes.see(keys)
        same = unchanged(self._source, self._target, self._notes.of(keys))
        self.report.count("keys", len(same))
        return [key for key in keys if key not in same]

    def _copy_keys(self, keys: Sequence[bytes]) -> None:
        kinds = self._kinds(self._source, keys)
        there = self._kinds(self._target, list(kinds))
        keys = list(there)
        others = {key for key in keys if there[key] not in (b"none", kinds[key])}
        others -= {key for key in others if kinds[key] == b"none"}
        gone = self._delete(list(others), CHANGED)
        there |= dict.fromkeys(gone, b"none")
        others.difference_update(gone)
        keys = [key for key in keys if key not in others]
        usage = self._source.ask_all([("MEMORY", "USAGE", key) for key in keys])
        sizes = {
            key: size if isinstance(size, int) else 0
            for key, size in zip(keys, usage, strict=True)
        }
        self.report.count("keys", len(keys))
        streams = [key for key in keys if kinds[key] == b"stream"]
        self.report.leave_refused(self._copy_streams, streams)
        values = {}
        for key in keys:
            kind = kinds[key]
            if why := self._why_not(kind, sizes[key]):
                self.report.leave(key, why)
            elif kind not in (b"stream", b"none"):
                values[key] = kind
        self._values.copy(values, sizes, there)

    def _why_not(self, kind: bytes, size: int) -> str:
        """Why a value cannot be copied, if so."""
        if kind in _TYPES_HERE:
            return ""
        if not self._same_make:
            return f"a {kind.decode()}, which felixresp does not have"
        if size > _DUMP_BYTES:
            return (
                f"a {kind.decode()} larger than {_DUMP_BYTES >> 20} MiB: to read it at"
                " once would hold up the source"
            )
        return ""

    def _copy_streams(self, keys: Sequence[bytes]) -> None:
        old, new = read_facts(keys, self._source, self._target)
        notes = self._notes.of(keys)
        for key, facts in old.items():
            try:
                self._copy_stream(key, facts, new.get(key), notes.get(key))
            except ReplyError as error:
                self.report.leave(key, str(error))

    def _copy_stream(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None, note: Note | None
    ) -> None:
        if new is not None and not (
            note is not None and (note.half_done or new.is_as(note.target))
        ):
            if not self._replace:
                self.report.leave(key, CHANGED)
                return
            self._target.ask("DEL", key)
            new = None
        self._notes.write({key: Note()})
        self._streams.copy(key, old, new, note.target if note else b"")
        (left,) = read_facts([key], self._target)
        if key in left:
            self._notes.write({key: Note(old.source_mark(), left[key].mark())})

    def _delete(self, keys: Sequence[bytes], why_not: str) -> Sequence[bytes]:
        """Of the target's keys those that are as an earlier run left them. Says which
        are gone."""
        kinds = self._kinds(self._target, keys)
        gone: list[bytes] = []

        def delete(some: Sequence[bytes]) -> None:
            ours = self._deletable(some, kinds)
            if there := [key for key in ours if kinds[key] != b"none"]:
                checked(self._target.ask_all([("DEL", key) for key in there]))
                self.report.count("keys deleted", len(there))
            gone.extend(ours)
            for key in sorted(set(some).difference(ours)):
                self.report.leave(key, why_not)

        self.report.leave_refused(delete, list(kinds))
        self._notes.forget(gone)
        return gone

    def _deletable(
        self, keys: Sequence[bytes], kinds: Mapping[bytes, bytes]
    ) -> Sequence[bytes]:
        if self._replace:
            return keys
        (streams,) = read_facts(
            [key for key in keys if kinds[key] == b"stream"], self._target
        )
        marks = read_marks(self._target, [k for k in keys if k not in streams], kinds)
        ours = {
            key
            for key, note in self._notes.of(keys).items()
            if note.half_done
            or marks.get(key) == note.target
            or (key in streams and streams[key].is_as(note.target))
        }
        return [key for key in keys if kinds[key] == b"none" or key in ours]

    def _kinds(self, end: Endpoint, keys: Sequence[bytes]) -> dict[bytes, bytes]:
        """The types of their values, ``none`` where there is none. SCAN also lists keys
        that the user may not touch: those are left."""
        kinds = {}
        for key, kind in zip(
            keys, end.ask_all([("TYPE", k) for k in keys]), strict=True
        ):
            if not isinstance(kind, ReplyError):
                kinds[key] = kind
            elif str(kind).startswith("NOPERM") and "key" in str(kind):
                self.report.leave(key, f"the user of {end.name} has no right to it")
            else:
                self.report.leave(key, f"{end.name}: {kind}")
        return kinds
