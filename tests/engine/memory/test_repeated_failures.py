"""An attempt that fails as the one before keeps no copy of the reason."""

import sys

import pytest

from felixresp.engine.groups.consumers.interning import interned
from tests.commands.lanes.jobs import Jobs
from tests.storage.harness import JournalHarness, small

FRAME = b'  File "shop/mail.py", line 17, in send\n    smtp.send(to)\n'
ERROR = b"OSError: " + b"The service is down. " * 15 + b"Order 7"


@pytest.fixture
def jobs(tmp_path):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**20))
    harness.open()
    yield Jobs("max-attempts 0", harness)
    harness.close()


def fail(jobs, mode, frames):
    for number in range(1000):  # Other jobs fail in between.
        interned(b"%d" % number)
    assert jobs.poll() == [1]
    reason = b"Traceback (most recent call last):\n" + FRAME * frames + ERROR
    jobs.run([b"XNACK", b"s", b"g", mode, b"IDS", b"1", b"1-0", b"REASON", reason])
    return reason


def failure_bytes(group):
    (history,) = group.histories.values()
    parts = [history, *history, *(part for attempt in history for part in attempt)]
    parts += [letter.reason for letter in group.dead_letters.listed.values()]
    return sum({id(part): sys.getsizeof(part) for part in parts}.values())


@pytest.mark.parametrize("then", ["nothing", "crash", "stop", "copy"])
@pytest.mark.parametrize("last", [b"FAIL", b"FATAL"])
@pytest.mark.parametrize("frames", [10, 100])
def test_a_repeated_failure_takes_under_300_bytes(jobs, frames, last, then):
    jobs.add("")
    fail(jobs, b"FAIL", frames)
    first = failure_bytes(jobs.group)
    for mode in (b"FAIL", b"FAIL", b"FAIL", last):
        reason = fail(jobs, mode, frames)
    if then == "copy":
        jobs.script("COPY s other\n RENAME other s")
    elif then != "nothing":
        jobs.restart(crash=then == "crash")

    assert failure_bytes(jobs.group) - first < 4 * 300
    earlier = reason if frames == 10 else ERROR
    assert [one.reason for one in jobs.group.histories[1 << 64]] == [
        *[earlier] * 4,
        reason,
    ]
