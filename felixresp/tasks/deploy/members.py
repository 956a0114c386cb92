"""Which releases and workers serve a queue, as the server knows them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from hashlib import blake2b
from itertools import count
from typing import NamedTuple

from felixresp.client.round_trips import RoundTrips, ask, fields_of
from felixresp.job_format import GROUP, side_key
from felixresp.tasks.deploy import settings
from felixresp.tasks.queues import Queue

_LEASE_MS = 4000
_TAKEOVER_MS = 2500  # With less left, the lease's holder is late.
_NAMES_S = 3600  # The list of workers then starts anew, without those that have ended.
_WORKER = re.compile(r".*-[0-9a-f]{8}")  # As from consumer_name().
_PAGE = 1000
_STREAMS_MAX = 8


class Release(NamedTuple):
    """All workers whose code declares the same queue."""

    number: int  # Higher for one that began later.
    id: str
    settings: settings.Settings
    schedules: list[str]
    is_running: bool


class Lease(NamedTuple):
    """It shows that a release runs. Its holder reconciles the queue for the others."""

    holder: str
    streams: list[str]  # Those with jobs, outside the release's partitions.


class Members:
    def __init__(self, queue: Queue, consumer: str, slowdown_s: int = 0) -> None:
        """``slowdown_s`` is how much longer than usual the worker pauses."""
        self._consumer = consumer
        self._slowdown_ms = slowdown_s * 1000
        self._declared = settings.declared(queue), [cron.name for cron in queue.crons]
        crons = sorted(repr(cron.command("")) for cron in queue.crons)
        text = json.dumps([queue.partitions, self._declared[0], crons], sort_keys=True)
        self.id = blake2b(text.encode(), digest_size=8).hexdigest()
        self._releases = side_key(queue.name, "releases")
        self._lease = f"{self._releases}:{self.id}"
        self._workers = side_key(queue.name, "workers")

    def releases(self) -> RoundTrips[list[Release]]:
        """Oldest first."""
        (reply,) = yield from ask(("HGETALL", self._releases))
        records = {id_: json.loads(text) for id_, text in fields_of(reply).items()}
        leases = yield from ask(
            *(("GET", f"{self._releases}:{id_}") for id_ in records)
        )
        return sorted(
            Release(one["number"], id_, one["settings"], one["schedules"], bool(lease))
            for (id_, one), lease in zip(records.items(), leases, strict=True)
        )

    def record_release(self) -> RoundTrips[None]:
        """As the newest."""
        number = max((one.number for one in (yield from self.releases())), default=0)
        limits, schedules = self._declared
        record = {"number": number + 1, "settings": limits, "schedules": schedules}
        yield from ask(("HSET", self._releases, self.id, json.dumps(record)))

    def forget_release(self, id_: str) -> RoundTrips[None]:
        yield from ask(("HDEL", self._releases, id_))

    def check_in(self) -> RoundTrips[tuple[bool, Lease | None]]:
        """Return whether the release is recorded, and its lease. In a large fleet this
        is all that most workers send, and it only reads."""
        is_recorded, is_listed, text, left_ms = yield from ask(
            ("HEXISTS", self._releases, self.id),
            ("SISMEMBER", self._workers, self._consumer),
            ("GET", self._lease),
            ("PTTL", self._lease),
        )
        if not is_listed:
            expire = "EXPIRE", self._workers, _NAMES_S, "NX"
            yield [("SADD", self._workers, self._consumer), expire]
        if not text:
            return is_recorded, None
        lease = Lease(*json.loads(text)[:2])
        is_late = left_ms <= _TAKEOVER_MS + self._slowdown_ms
        is_held = not is_late or lease.holder == self._consumer
        return is_recorded, lease if is_held else lease._replace(holder="")

    def renew(self, streams: list[str]) -> RoundTrips[None]:
        """PEXPIRE works when the memory is full, too."""
        text = json.dumps(Lease(self._consumer, streams))
        ms = _LEASE_MS + 2 * self._slowdown_ms
        extend = "PEXPIRE", self._lease, ms
        yield from ask(extend, ("SET", self._lease, text, "PX", ms))

    def has_legacy_workers(self, streams: Iterable[str]) -> RoundTrips[bool]:
        """Whether a worker that is not listed, as none of 0.3.0 is, is connected."""
        for stream in list(dict.fromkeys(streams))[:_STREAMS_MAX]:
            if (yield from self._connected(stream))[1]:
                return True
        return False

    def leave(self, stream: str) -> RoundTrips[bool]:
        """Return whether this was the last listed worker. A list that has just expired,
        or cannot grow for lack of memory, would make legacy workers of the others."""
        leave = "XGROUP", "DELCONSUMER", stream, GROUP, self._consumer
        _, added = yield [leave, ("SADD", self._workers, self._consumer)]
        return added == 0 and not (yield from self._connected(stream))[0]

    def _connected(self, stream: str) -> RoundTrips[tuple[set[str], set[str]]]:
        """The stream's other workers: the listed ones, and the legacy workers."""
        names: set[str] = set()
        for skip in count(0, _PAGE):
            workers = "XGROUP", "WORKERS", stream, GROUP, "SKIP", skip, "COUNT", _PAGE
            (page,) = yield [workers]
            rows = map(fields_of, page if isinstance(page, list) else [])
            found = [row["name"] for row in rows if row["connected"]]
            names.update(filter(_WORKER.fullmatch, found))
            if len(found) < _PAGE:
                break
        names.discard(self._consumer)
        (reply,) = yield [("SMEMBERS", self._workers)]
        listed = set(reply if isinstance(reply, list) else ())
        return names & listed, names - listed
