"""Send the outcomes of children to their parents, before the children are settled."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import redis

from felixresp.client.round_trips import arun_trips
from felixresp.client.waking import Report, send_reports
from felixresp.tasks.worker.options import log
from felixresp.worker.client import Client, RedisError, is_full, is_transient

_Unsent = list[tuple[Report, Callable[[], None]]]

_LARGE = 2**18  # The most characters of reports to send in one request.
# A report is given up after this many disconnects by a server that answers other
# requests.
_TRIES = 5
_FIRST_PAUSE_S = 0.1
_PAUSE_MAX_S = 5.0


class Reports:
    """Sends reports, with a task for each stream, so one shard holds up no other."""

    def __init__(self, client: Client, tasks: asyncio.TaskGroup) -> None:
        self._client = client
        self._tasks = tasks
        self._unsent: dict[str, _Unsent] = {}

    def add(self, report: Report, then: Callable[[], None]) -> None:
        """Queue a report. ``then`` is called once it is sent, or has finally failed."""
        stream = report.parent.stream
        if stream not in self._unsent:
            self._unsent[stream] = []
            self._tasks.create_task(self._serve(stream))
        self._unsent[stream].append((report, then))

    async def _serve(self, stream: str) -> None:
        """Send a stream's reports. Those added in a round trip go in the next."""
        while batch := self._unsent[stream]:
            self._unsent[stream] = []
            reports = [report for report, _ in batch]

            is_sent = False
            if sum(len(report.record) for report in reports) < _LARGE:
                with suppress(RedisError, OSError):
                    await self._send(reports)
                    is_sent = True

            for report, then in batch:
                if not is_sent:
                    await self._send_alone(report)
                then()
        del self._unsent[stream]

    async def _send(self, reports: list[Report]) -> None:
        send = partial(self._client.send, grace_s=math.inf, once=True)
        await arun_trips(send_reports(reports), send)

    async def _send_alone(self, report: Report) -> None:
        """Send one report, retrying through an outage and while the server is full.

        After any other failure the parent will find that its child is gone, and look
        for the result.
        """
        parent = report.parent
        tries = 0
        pause_s = _FIRST_PAUSE_S
        while True:
            try:
                return await self._send([report])
            except (RedisError, OSError) as error:
                failure = error

            if isinstance(failure, redis.ConnectionError):
                tries += 1
                with suppress(RedisError):  # This waits for the server.
                    await self._client.call("EXISTS", parent.stream, grace_s=math.inf)
            elif not (is_full(failure) or is_transient(failure)):
                tries = _TRIES
            if tries >= _TRIES:
                text = "cannot report to the parent %r in %r: %s"
                return log.error(text, parent.job_id, parent.stream, failure)

            if pause_s == _FIRST_PAUSE_S and is_full(failure):
                text = "finished children wait until the server takes their results: %s"
                log.warning(text, failure)
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)
