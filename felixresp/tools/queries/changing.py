"""Change one job: run it now, retry it, cancel it, or make it a dead letter."""

from __future__ import annotations

from dataclasses import replace

from felixresp.client.cancelling import UNFINISHED, Place
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import (
    Command,
    RoundTrips,
    ask,
    fields_of,
    raise_first_error,
)
from felixresp.client.waking import wake_parents
from felixresp.job_format import GROUP
from felixresp.tools.queries.ending import Ended, Ending
from felixresp.tools.queries.jobs import Job, first_values
from felixresp.tools.queries.queues.redriving import redrive
from felixresp.tools.queries.queues.restart import Restart
from felixresp.tools.queries.text_replies import as_bytes, as_text

# The states in which each change applies.
APPLIES = {
    "run": ("scheduled", "retrying", "suspended"),
    "retry": ("scheduled", "retrying", "suspended", "dead"),
    "cancel": UNFINISHED,
    "kill": (*UNFINISHED, "cancelling"),
    "dead-letter": ("scheduled", "retrying"),
}


def deletes_entry(change: str, job: Job) -> bool:
    """Tell whether the change takes the job from all groups of its stream. The entry of
    a cancelling job is deleted already."""
    return change in ("cancel", "kill") and job.state != "cancelling"


class JobChange:
    """A change of a job, in the state in which it was confirmed.

    ``change`` is one of APPLIES, or "give-up". That dead-letters any job that has been
    delivered, as a worker does, and so needs only a worker's permission.
    """

    def __init__(self, change: str, job: Job, group: bytes, user: str = "") -> None:
        self.change = change
        self.job = job
        self.group = group
        self.id = b""  # Set once the job is changed. A scheduled job gets a new one.
        self.ending = Ending()
        self.restart: Restart | None = None  # To retry a dead letter from the start.
        self.override = ""  # An override runs a job that its worker would refuse.
        # Children that were running when they were cancelled with the job.
        self.running_children: list[Place] = []
        # Jobs whose workers were asked to end their code.
        self.killing: list[Place] = []
        # For each refused kill: the server's error, or "" if the job is not
        # "cancelling", as when its worker cannot kill.
        self.kill_refusals: list[str] = []
        self._user = user or "default"

    def run(self) -> RoundTrips[None]:
        """Make the change and all that follows it. Raises ReplyError if it is refused.

        If the server stops replying after ``id`` is set, call
        ``ending.record_no_reply()``.
        """
        changes = {
            "run": self._run_now,
            "retry": self._redrive if self.job.state == "dead" else self._run_now,
            "cancel": self._cancel,
            "kill": self._kill,
            "dead-letter": self._dead_letter,
            "give-up": self._give_up,
        }
        return changes[self.change]()

    def _run_now(self) -> RoundTrips[None]:
        (new_id,) = yield from ask(self._xjob("RUN"))
        self.id = as_bytes(new_id or "")

    def _redrive(self) -> RoundTrips[None]:
        key, ids = self.job.key, [self.job.id]
        if self.restart:
            yield from self.restart.prepare(key, ids)
        if (yield from redrive(key, self.group, ids, self.restart, self.override)):
            self.id = self.job.id

    def _cancel(self) -> RoundTrips[None]:
        job = self.job
        # Unlike REVOKE, CANCEL spares a running job: here, one that has begun since the
        # user confirmed.
        subcommand = "REVOKE" if job.state == "running" else "CANCEL"
        (was_deleted,) = yield from ask(self._xjob(subcommand))
        if was_deleted:
            self.id = job.id
            ended = Ended(as_text(job.id), job.state, "", first_values(job.fields))
            self.running_children = yield from self.ending.cancelled(job.key, [ended])
            yield from wake_parents(self.ending.parents)

    def _kill(self) -> RoundTrips[None]:
        """Cancel the job, and ask for the end of its code and of its children's."""
        job = self.job
        # Cancel first: XJOB KILL ignores a job that is not in the state "cancelling".
        if job.state == "cancelling":
            self.id = job.id
        else:
            yield from self._cancel()

        places = list(self.running_children)
        kills: list[Command] = [
            ("XJOB", "KILL", key, GROUP, id_) for key, id_ in places
        ]
        if self.id and job.state in ("running", "cancelling"):
            places.append((as_text(job.key), as_text(job.id)))
            kills.append(self._xjob("KILL"))

        for place, reply in zip(places, (yield kills), strict=True):
            if reply == 1:
                self.killing.append(place)
            else:
                self.kill_refusals.append(str(reply or ""))

    def still_running(self) -> RoundTrips[list[Job]]:
        """Read the jobs of ``killing`` whose code has not ended yet."""
        reads = (("XJOB", "GET", key, self.group, id_) for key, id_ in self.killing)
        rows = as_bytes((yield from ask(*reads)))
        return [
            replace(read_map(Job, row), key=as_bytes(key))
            for (key, _), row in zip(self.killing, rows, strict=True)
            if row
        ]

    def _dead_letter(self) -> RoundTrips[None]:
        ((row,),) = yield from ask(self._xjob("DEADLETTER"))
        if row:
            ended = Ended.from_row(row, self.job.state)
            self.id = as_bytes(ended.entry_id)
            yield from self.ending.dead(self.job.key, self.group, [ended])

    def _give_up(self) -> RoundTrips[None]:
        job = self.job
        reason = f"given up by {self._user}"
        # A nack would free a cancelling job's ordering key while its code still runs.
        if job.state == "cancelling":
            return
        # Keep the reason of the last failure, as XJOB DEADLETTER does.
        if job.state == "retrying" and job.reason:
            reason = as_text(job.reason)

        nack = "XNACK", job.key, self.group, "FATAL", "IDS", 1, job.id, "REASON", reason
        count, row = yield [nack, self._xjob("GET")]
        raise_first_error([count])
        if not count:
            return

        self.id = job.id
        # A group that has no dead-letter queue delivers the job again.
        if fields_of(row).get("state", "dead") == "dead":
            ended = Ended(as_text(job.id), job.state, reason, first_values(job.fields))
            yield from self.ending.dead(job.key, self.group, [ended])

    def _xjob(self, subcommand: str) -> Command:
        return "XJOB", subcommand, self.job.key, self.group, self.job.id
