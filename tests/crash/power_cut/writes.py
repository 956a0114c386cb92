"""Random commands for loads, each with its effect on the model."""

from __future__ import annotations

from zlib import crc32

from felixresp.job_format import HISTORY_NAME, ONCE_PREFIX, side_key
from tests.crash.power_cut.contents import (
    DURABLE_CLAIMS,
    GROUP,
    LATER,
    SOON,
    Contents,
    wait_for_due_jobs,
)
from tests.crash.power_cut.session import Session
from tests.support.wire import named

_HOUR_MS = 3_600_000
_RECORDS_MAX = 4
_MIB = 2**20
_RARELY = "7 3 29 2 *"


def write_values(session: Session, count: int, most_bytes: int) -> None:
    """Add to streams, lists, hashes and strings, and now and then remove something."""
    dice = session.dice
    for _ in range(count):
        kind = dice.choice(["stream", "list", "hash", "string"])
        key = f"{kind}:{dice.randrange(6)}"
        if session.model.get(key) and dice.random() < 0.2:
            _remove(session, key)
        else:
            add_value(session, key, dice.randbytes(dice.randrange(1, most_bytes)))


def add_value(session: Session, key: str, value: bytes) -> None:
    kind = key.partition(":")[0]
    old = () if kind == "string" else session.model.get(key, ())
    command = {
        "stream": ("XADD", key, "*", "job", value),
        "list": ("RPUSH", key, value),
        "hash": ("HSET", key, f"{len(old):06}", value),
        "string": ("SET", key, value),
    }[kind]
    session.write(key, (*old, crc32(value)), *command)


def add_large_strings(session: Session, count: int) -> list[str]:
    """Add strings of 1 MiB, which take little of the journal, and return their keys."""
    keys = [f"string:large:{number}" for number in range(count)]
    value = (crc32(bytes(_MIB) + b"end"),)
    for key in keys:
        session.write(key, value, "SETRANGE", key, _MIB, "end")
    return keys


def _remove(session: Session, key: str) -> None:
    rest = session.model[key][1:]
    if key.startswith("stream"):
        session.write(key, rest, "XTRIM", key, "MAXLEN", len(rest))
    elif key.startswith("list"):
        session.write(key, rest, "LPOP", key)
    else:
        session.write(key, (), "DEL", key)


class Queue:
    """A stream with a group, whose jobs go through all states."""

    def __init__(self, session: Session, key: str) -> None:
        self._session = session
        self._key = key
        self._states: dict[int, str] = {}  # By the job's number.
        self._ids: dict[int, bytes] = {}  # Entry IDs and tickets.
        self._once_dead: set[int] = set()
        call = session.client.call
        call("XGROUP", "CREATE", key, GROUP, 0, "MKSTREAM")
        call("XCFGSET", key, "DUE-FIELD", "due", "RETENTION", "LIMITS")
        for setting in (
            ("durable-claims", "yes" if key == DURABLE_CLAIMS else "no"),
            ("visibility-timeout-ms", _HOUR_MS),
            ("disconnect-grace-ms", _HOUR_MS),
        ):
            call("XGROUP", "CONFIG", "SET", key, GROUP, *setting)

    def work(self, count: int) -> None:
        steps = self._add, self._run, self._settle_dead, self._cancel, self._set_cron
        for step in self._session.dice.choices(steps, (10, 7, 1, 1, 1), k=count):
            step()

    def _add(self) -> None:
        dice, job = self._session.dice, len(self._ids)
        due = dice.choice([b"0", b"0", SOON, LATER])
        fields = "number", job, "due", due, "data", dice.randbytes(dice.randrange(3000))
        state = "scheduled" if due == LATER else "waiting"
        if job % 2:
            name = side_key(self._key, f"{ONCE_PREFIX}{job}")
            add = "XADDONCE", self._key, name, 24 * _HOUR_MS, job, "*", *fields
            self._ids[job] = self._set(job, state, *add, also={name: (job,)}).split()[0]
        else:
            self._ids[job] = self._set(job, state, "XADD", self._key, "*", *fields)
        wait_for_due_jobs(self._session.client, self._key)

    def _run(self) -> None:
        if (job := self._first("waiting")) is None:
            return
        group = self._key, GROUP
        state = "claimed" if self._key == DURABLE_CLAIMS else "waiting"
        ((id_, fields, _),) = self._set(job, state, "XPOLL", *group, "w", "COUNT", 1)
        assert int(named(fields)["number"]) == job
        self._ids[job] = id_
        state = self._session.dice.choice(
            ["finished", "finished", "dead", "dead", "delayed"]
        )
        if state == "delayed" and job in self._once_dead:  # It would have no backoff.
            state = "finished"
        if state == "finished" and job % 3:
            self._finish_with_record(job)
            return
        command = {
            "finished": ("XACK", *group, id_),
            "dead": ("XNACK", *group, "FATAL", "IDS", 1, id_),
            "delayed": ("XNACK", *group, "FAIL", "IDS", 1, id_, "DELAY", _HOUR_MS),
        }[state]
        self._set(job, state, *command)

    def _finish_with_record(self, job: int) -> None:
        history = side_key(self._key, HISTORY_NAME)
        records = (*self._session.model.get(history, ()), job)[-_RECORDS_MAX:]
        words = self._key, GROUP, history, _RECORDS_MAX, self._ids[job], job, ""
        self._set(job, "finished", "XJOB", "FINISH", *words, also={history: records})

    def _settle_dead(self) -> None:
        if (job := self._first("dead")) is not None:
            self._once_dead.add(job)
            outcomes = ("REDRIVE", "waiting"), ("DISCARD", "finished")
            verb, state = self._session.dice.choice(outcomes)
            self._set(job, state, "XDLQ", verb, self._key, GROUP, self._ids[job])

    def _cancel(self) -> None:
        if (job := self._first("scheduled")) is not None:
            self._set(job, "", "XDEL", self._key, self._ids[job])

    def _set_cron(self) -> None:
        """Set a cron schedule, or delete it if it is there."""
        session, key = self._session, f"cron:{self._key}"
        name, names = session.dice.randrange(4), set(session.model.get(key, ()))
        command = "SET", key, name, _RARELY, "FIELDS", "job", "cron"
        if name in names:
            command = "DEL", key, name
        session.write(key, tuple(sorted(names ^ {name})), "XCRON", *command)

    def _first(self, state: str) -> int | None:
        return next((job for job, has in self._states.items() if has == state), None)

    def _set(
        self,
        job: int,
        state: str,
        *command: bytes | str | int,
        also: Contents | None = None,
    ):
        """Send the command that puts a job in this state; an empty one removes it."""
        self._states[job] = state
        jobs = tuple(item for item in self._states.items() if item[1])
        return self._session.write(self._key, jobs, *command, also=also)
