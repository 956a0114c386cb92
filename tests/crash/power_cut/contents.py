"""Read what a server holds, in the form of a load's model.

A key's name begins with its kind. Values are reduced to their checksums.
"""

from __future__ import annotations

from zlib import crc32

from felixresp.job_format import HISTORY_NAME
from tests.support.waiting import until
from tests.support.wire import Wire, named

Contents = dict[str, tuple]  # By key. An empty value counts as none.
USERS = "users"  # This is no key: it stands for the names of the ACL users.
GROUP = "workers"
SOON, LATER = b"+1", b"+86400000"  # Delays of scheduled jobs.
DURABLE_CLAIMS = "queue:durable"


def read(client: Wire) -> Contents:
    keys = [key.decode() for key in client.call("KEYS", "*")]
    users = tuple(name for name in client.call("ACL", "USERS") if name != b"default")
    return {USERS: users, **{key: _read_key(client, key) for key in keys}}


def differences(found: Contents, right: Contents) -> list[str]:
    """Describe each key that differs, by a few of its elements."""
    lines = []
    for key in sorted(found.keys() | right.keys()):
        has, needs = found.get(key, ()), right.get(key, ())
        if has != needs:
            lacks, extra = [*{*needs} - {*has}][:3], [*{*has} - {*needs}][:3]
            sizes = f"{len(has)} of {len(needs)} elements"
            lines.append(f"{key} has {sizes}, without {lacks} and with {extra}")
    return lines


def wait_for_due_jobs(client: Wire, key: str) -> None:
    until(lambda: all(job["due"] != SOON for job in _scheduled(client, key)))


def _read_key(client: Wire, key: str) -> tuple:
    match key.partition(":")[0]:
        case "queue":
            return _read_jobs(client, key)
        case "{queue" if key.endswith(HISTORY_NAME):
            records = client.call("XRANGE", key, "-", "+")
            return tuple(int(named(fields)["result"]) for _, fields in records)
        case "{queue":  # A name of XADDONCE.
            return (int(client.call("GET", key).split()[1]),)
        case "cron":
            schedules = client.call("XCRON", "LIST", key)
            return tuple(sorted(int(named(each)["name"]) for each in schedules))
        case "stream":
            values = [fields[1] for _, fields in client.call("XRANGE", key, "-", "+")]
        case "list":
            values = client.call("LRANGE", key, 0, -1)
        case "hash":
            fields = named(client.call("HGETALL", key))
            values = [fields[name] for name in sorted(fields)]
        case _:
            values = [client.call("GET", key)]
    return tuple(map(crc32, values))


def _read_jobs(client: Wire, key: str) -> tuple[tuple[int, str], ...]:
    """Return the number and state of each job. One that is there twice shows twice."""
    wait_for_due_jobs(client, key)
    jobs = [(int(job["number"]), "scheduled") for job in _scheduled(client, key)]
    entries = client.call("XRANGE", key, "-", "+")
    replies = client.call_many([("XEXPLAIN", key, GROUP, id_) for id_, _ in entries])
    for (_, fields), reply in zip(entries, replies, strict=True):
        state = named(reply)["state"].decode()
        # Whether other claims and their ends survive is not promised.
        if state in ("new", "owed") or (state == "claimed" and key != DURABLE_CLAIMS):
            state = "waiting"
        jobs.append((int(named(fields)["number"]), state))
    return tuple(sorted(jobs))


def _scheduled(client: Wire, key: str) -> list[dict[str, bytes]]:
    listed = client.call("XSCHEDULE", "LIST", key, "COUNT", 1000)
    return [named(named(entry)["fields"]) for entry in listed]
