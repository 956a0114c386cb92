"""``felixresp copy``: incrementally copy keys from one running server to another.

A later run copies what changed since the previous one, including deletions. It
overwrites only keys that an earlier run wrote, unless ``--replace`` is given.
"""

from __future__ import annotations

import argparse
import re
import signal
import sqlite3
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path

from felixresp.argument_types import non_blank
from felixresp.cli.copy.collection_copy import CollectionCopy
from felixresp.cli.copy.collection_pages import (
    COLLECTIONS,
    is_as_noted,
    read_collections,
)
from felixresp.cli.copy.notes import CHANGED, Note, Notes, without_database_0
from felixresp.cli.copy.paging import key_pages, matches_any
from felixresp.cli.copy.script_copy import copy_libraries, copy_scripts
from felixresp.cli.copy.source_writes import SourceWrites
from felixresp.cli.copy.stream_copy import StreamCopy
from felixresp.cli.copy.stream_info import StreamFacts, is_untouched, read_facts
from felixresp.cli.copy.target_only import report_target_only
from felixresp.cli.copy.unchanged import unchanged
from felixresp.cli.copy.value_copy import ValueCopy, read_fingerprints
from felixresp.cli.failures import EXIT_INCOMPLETE, Parser, fail
from felixresp.cli.output.progress import Report
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.shards import ask_down_shards, down_text
from felixresp.engine.keys.job_keys import has_job_key_form
from felixresp.system.processes import interruptible_waits
from felixresp.tools.queries.connection import checked
from felixresp.tools.queries.endpoint import Endpoint

_DESCRIPTION = (
    "Copy keys from one running server to another; each can be felixresp, Redis or"
    " Valkey. Running it again copies only the changes. See docs/guides/from-redis.md."
)
_PASSWORDS = "FELIXRESP_SOURCE_PASSWORD", "FELIXRESP_TARGET_PASSWORD"
_EPILOG = (
    "A URL is redis://USER@HOST:PORT/DATABASE, rediss://... or unix://PATH. Passwords"
    " can be given in {} and {}; otherwise you are prompted. Exits with status 1 if"
    " any key was skipped, and with 3 if the source may have more than was copied: it"
    " may have taken writes, members of its sets expire, or it has other databases and"
    " its URL names none."
).format(*_PASSWORDS)
_DUMP_MAX_BYTES = 64 * 2**20  # A larger DUMP would stall the source.
_ALL_KEYS = (b"*",)
_NAME_A_DATABASE = (
    "the source's URL names no database, and only db0 was copied: run once for each"
    " database that you need, with /0, /1 and so on at the end of both URLs"
)


@interruptible_waits()
def run(argv: Sequence[str]) -> int:
    args = parser().parse_args(argv)
    signal.signal(signal.SIGINT, signal.default_int_handler)

    try:
        with (
            closing(Endpoint(args.source, _PASSWORDS[0])) as source,
            closing(Endpoint(args.target, _PASSWORDS[1])) as target,
        ):
            return _run(source, target, args)
    except (FatalError, ReplyError) as error:
        return fail(error)
    except KeyboardInterrupt:
        print("felixresp: interrupted; run the same command to resume", file=sys.stderr)
        raise


def parser() -> argparse.ArgumentParser:
    result = Parser(prog="felixresp copy", description=_DESCRIPTION, epilog=_EPILOG)
    result.add_argument("source", type=non_blank, help="URL of the server to copy from")
    result.add_argument("target", type=non_blank, help="URL of the server to copy to")
    result.add_argument(
        "--match",
        action="append",
        type=non_blank,
        metavar="PATTERN",
        help="copy only keys that match this glob pattern, e.g. 'jobs*'; repeat it for"
        " more patterns (default: all keys, and also functions and scripts)",
    )
    result.add_argument(
        "--replace",
        action="store_true",
        help="also overwrite target keys that an earlier run did not write, or that"
        " have changed since",
    )
    result.add_argument(
        "--node-only",
        action="store_true",
        help="accept a Redis Cluster node as the source, and copy that node's keys",
    )
    result.add_argument(
        "--notes",
        type=Path,
        metavar="FILE",
        help="state file that records what was copied, for the next run (default: a"
        " file in the current directory, named after the two servers)",
    )
    return result


def _check_servers(
    source: Endpoint, target: Endpoint, args: argparse.Namespace
) -> None:
    """Raise FatalError if the source or the target does not allow a safe copy."""
    for endpoint in (target,) if args.node_only else (source, target):
        if endpoint.is_felixresp and endpoint.is_shard:
            msg = f"{endpoint.name} is one shard of several: use the node's --port"
            raise FatalError(msg)
        if endpoint.is_felixresp and (down := endpoint.run(ask_down_shards())):
            msg = f"{endpoint.name}: {down_text(down)}"
            raise FatalError(msg)

    if source.is_shard and not args.node_only:
        msg = (
            f"{source.name} is one node of a Redis Cluster, and has only some of its"
            " keys: copy from each primary with --node-only"
        )
        raise FatalError(msg)
    if target.is_shard:
        msg = (
            f"{target.name} is one node of a Redis Cluster, and accepts only some keys:"
            " copy to a single Redis, then use redis-cli --cluster import"
        )
        raise FatalError(msg)

    if source.identity is not None and source.identity == target.identity:
        msg = f"{source.name} and {target.name} are the same server: name another one"
        raise FatalError(msg)
    if args.replace and None in (source.identity, target.identity):
        msg = (
            "--replace needs permission to run INFO on both servers, to verify that"
            " they are different servers: grant +info"
        )
        raise FatalError(msg)


def _run(source: Endpoint, target: Endpoint, args: argparse.Namespace) -> int:
    _check_servers(source, target, args)
    names = [without_database_0(server.name) for server in (source, target)]
    path = args.notes or _notes_path(*names)
    patterns = _patterns(args.match)

    notes = Notes(path, *names)
    try:
        copy = _Copy(source, target, notes, replace=args.replace)
        writes = SourceWrites(source, target)
        copy.run(patterns, writes)
        report_target_only(source, target, notes, copy.report, patterns)
        other_dbs = source.other_databases()
        if source.shares_server_with(target):
            other_dbs = [
                name for name in other_dbs if name != f"db{target.url.database}"
            ]
        writes_warning = writes.warning(
            is_whole_server=patterns == _ALL_KEYS and not other_dbs
        )
    except FatalError as error:
        msg = f"{error}; run the same command to resume"
        raise FatalError(msg) from None
    except sqlite3.Error as error:
        msg = f"cannot write the notes in {path}: {error}; fix that and run it again"
        raise FatalError(msg) from None
    finally:
        notes.close()

    report = copy.report
    print(f"{report.line() or 'no keys'}; notes for the next run are in {path}")
    if other_dbs:
        print(f"other databases of {source.name}, not copied: {', '.join(other_dbs)}")
    overlooks_databases = bool(other_dbs) and not source.url.names_database
    if overlooks_databases:
        print(f"warning: {_NAME_A_DATABASE}")
    _print_problems(report, writes_warning)
    if not report.is_whole:
        return 1

    # A copy within one server can never rule out writes, so its warning does not count.
    may_lack_writes = bool(writes_warning) and not source.shares_server_with(target)
    is_incomplete = (
        may_lack_writes or overlooks_databases or report.omission_sets_status
    )
    return EXIT_INCOMPLETE if is_incomplete else 0


def _patterns(texts: Sequence[str] | None) -> Sequence[bytes]:
    if not texts or "*" in texts:
        return _ALL_KEYS
    return [text.encode("utf-8", "surrogateescape") for text in dict.fromkeys(texts)]


def _print_problems(report: Report, writes_warning: str) -> None:
    for line in report.omitted():
        print(f"partly copied {line}")
    for line in report.warnings():
        print(f"warning: {line}")
    if writes_warning:
        print(f"warning: {writes_warning}")
    for line in report.skipped():
        print(f"skipped {line}", file=sys.stderr)


def _notes_path(*names: str) -> Path:
    addresses = [re.sub(r"^\w+:/+", "", name) for name in names]
    parts = [re.sub(r"[^\w.]+", "-", address) for address in addresses]
    return Path(f"felixresp-copy-{parts[0]}-to-{parts[1]}.notes"[-200:])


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
        self._collections = CollectionCopy(
            source, target, notes, self.report, replace=replace
        )

        self._between_redis = not (source.is_felixresp or target.is_felixresp)
        self._paged_types = () if self._between_redis else COLLECTIONS

    def run(self, patterns: Sequence[bytes], writes: SourceWrites) -> None:
        if patterns == _ALL_KEYS:
            ends = self._source, self._target
            copy_libraries(*ends, self._notes, self.report, replace=self._replace)
            copy_scripts(*ends, self.report)

        for page in self._pages(patterns):
            if changed := self._changed(page):
                self._copy_keys(changed)
            writes.poll()

        # Delete the keys that an earlier run copied and the source no longer has.
        for unseen in self._notes.unseen():
            keys = [key for key in unseen if matches_any(patterns, key)]
            types = self._types(self._source, keys)
            deleted = [key for key, kind in types.items() if kind == b"none"]
            self._delete(deleted, "deleted in the source, but modified in the target")

    def _pages(self, patterns: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
        """Yield the source's keys. Jobs' names and steps come last, since the target
        lets them expire while it lacks their stream."""
        has_job_keys = False
        for page in key_pages(self._source, patterns):
            others = [key for key in page if not has_job_key_form(key)]
            has_job_keys = has_job_keys or len(others) < len(page)
            yield others
        for page in key_pages(self._source, patterns) if has_job_keys else ():
            yield [key for key in page if has_job_key_form(key)]

    def _changed(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        """Mark the keys as seen in this run, and return those that may need copying."""
        self._notes.mark_seen(keys)
        same = unchanged(self._source, self._target, self._notes.of(keys))
        self.report.count("keys", len(same))
        return [key for key in keys if key not in same]

    def _copy_keys(self, keys: Sequence[bytes]) -> None:
        types = self._types(self._source, keys)
        target_types = self._types(self._target, list(types))
        keys = list(target_types)

        # Delete the target's keys that have another type than in the source, if we may.
        mismatched = {
            key for key in keys if target_types[key] not in (b"none", types[key])
        }
        mismatched -= {key for key in mismatched if types[key] == b"none"}
        deleted = self._delete(list(mismatched), CHANGED)
        target_types |= dict.fromkeys(deleted, b"none")
        mismatched.difference_update(deleted)
        keys = [key for key in keys if key not in mismatched]

        sizes = self._source_sizes(keys)
        self.report.count("keys", len(keys))
        streams = [key for key in keys if types[key] == b"stream"]
        self.report.skip_refused(self._copy_streams, streams)

        values, collections = {}, {}
        for key in keys:
            kind = types[key]
            if kind in self._paged_types:
                collections[key] = kind
            elif reason := self._skip_reason(kind, sizes[key]):
                self.report.skip(key, reason)
            elif kind not in (b"stream", b"none"):
                values[key] = kind
        self._values.copy(values, sizes, target_types)
        self._collections.copy(collections, sizes, target_types)

    def _source_sizes(self, keys: Sequence[bytes]) -> dict[bytes, int]:
        """Return each key's MEMORY USAGE in the source, or 0 where it is unknown."""
        usage = self._source.ask_all([("MEMORY", "USAGE", key) for key in keys])
        return {
            key: size if isinstance(size, int) else 0
            for key, size in zip(keys, usage, strict=True)
        }

    def _skip_reason(self, kind: bytes, size: int) -> str:
        """Return why a value cannot be copied, or an empty string if it can."""
        if kind in (b"string", b"stream", b"none"):
            return ""
        if not self._between_redis:
            return f"a {kind.decode()}, which felixresp does not support"
        if size > _DUMP_MAX_BYTES:
            return (
                f"a {kind.decode()} larger than {_DUMP_MAX_BYTES >> 20} MiB: reading"
                " it in one DUMP would stall the source"
            )
        return ""

    def _copy_streams(self, keys: Sequence[bytes]) -> None:
        old, new = read_facts(keys, self._source, self._target)
        notes = self._notes.of(keys)
        for key, facts in old.items():
            try:
                self._copy_stream(key, facts, new.get(key), notes.get(key))
            except ReplyError as error:
                self.report.skip(key, str(error))

    def _copy_stream(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None, note: Note | None
    ) -> None:
        may_overwrite = new is None or (
            note is not None
            and (note.half_done or is_untouched(self._target, key, new, note.target))
        )
        if not may_overwrite:
            if not self._replace:
                self.report.skip(key, CHANGED)
                return
            self._target.ask("DEL", key)
            new = None

        # Note the key before writing it. Otherwise, after an interruption, the next run
        # would take the partial stream for another client's and skip it.
        self._notes.write({key: Note()})
        skipped_count = self.report.skipped_count
        self._streams.copy(key, old, new, note or Note())

        (copied,) = read_facts([key], self._target)
        if key in copied:
            # If a part was skipped, note a fingerprint that cannot match, so that the
            # next run does not take the stream for unchanged.
            is_whole = self.report.skipped_count == skipped_count
            source = old.source_fingerprint() if is_whole else old.fingerprint()
            self._notes.write({key: Note(source, copied[key].fingerprint())})

    def _delete(self, keys: Sequence[bytes], skip_reason: str) -> Sequence[bytes]:
        """Delete those target keys that are unchanged since an earlier run wrote them,
        and report the others as skipped. Return the keys that no longer exist."""
        types = self._types(self._target, keys)
        deleted: list[bytes] = []

        def delete(batch: Sequence[bytes]) -> None:
            ours = self._deletable(batch, types)
            if existing := [key for key in ours if types[key] != b"none"]:
                requests = [
                    ("UNLINK" if types[key] in self._paged_types else "DEL", key)
                    for key in existing
                ]
                checked(self._target.ask_all(requests))
                self.report.count("keys deleted", len(existing))
            deleted.extend(ours)
            for key in sorted(set(batch).difference(ours)):
                self.report.skip(key, skip_reason)

        self.report.skip_refused(delete, list(types))
        # Forget the keys only after deleting them. In the other order, an interruption
        # would leave them in the target for good.
        self._notes.forget(deleted)
        return deleted

    def _deletable(
        self, keys: Sequence[bytes], types: Mapping[bytes, bytes]
    ) -> Sequence[bytes]:
        """Return the keys that are already missing, or that no other client has changed
        since a run wrote them. With --replace, return all."""
        if self._replace:
            return keys

        (streams,) = read_facts(
            [key for key in keys if types[key] == b"stream"], self._target
        )
        paged = {key: types[key] for key in keys if types[key] in self._paged_types}
        collections = read_collections(self._target, paged, {})
        others = [key for key in keys if key not in streams and key not in paged]
        fingerprints = read_fingerprints(self._target, others, types)

        ours = {
            key
            for key, note in self._notes.of(keys).items()
            if note.half_done
            or fingerprints.get(key) == note.target
            or (
                key in collections
                and is_as_noted(collections[key].fingerprint(), note.target)
            )
            or (
                key in streams
                and is_untouched(self._target, key, streams[key], note.target)
            )
        }
        return [key for key in keys if types[key] == b"none" or key in ours]

    def _types(self, endpoint: Endpoint, keys: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return each key's TYPE. SCAN also lists keys that the user has no permission
        for: those are reported as skipped."""
        types = {}
        for key, kind in zip(
            keys, endpoint.ask_all([("TYPE", k) for k in keys]), strict=True
        ):
            if not isinstance(kind, ReplyError):
                types[key] = kind
            elif str(kind).startswith("NOPERM") and "key" in str(kind):
                self.report.skip(key, f"no permission for it on {endpoint.name}")
            else:
                self.report.skip(key, f"{endpoint.name}: {kind}")
        return types
