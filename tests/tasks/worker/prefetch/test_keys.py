"""At most one job with an ordering key waits for each slot."""

import pytest

from felixresp.tasks.execution import Delivery
from felixresp.tasks.prefetch.count import WAITING_MAX
from felixresp.tasks.worker.keyed_jobs import KeyedJobs
from tests.support.waiting import until
from tests.tasks.worker.prefetch.conftest import SLOTS, WARM_UP
from tests.tasks.worker.prefetch.short import app, plain


def add_keyed(names, queue="default"):
    app.enqueue_many(
        plain.using(key=f"{name}{number}", queue=queue).prepare(name)
        for number, name in enumerate(names)
    )


@pytest.mark.slow
def test_a_queue_of_jobs_with_keys_holds_two_for_each_slot_and_returns_none(backlog):
    add_keyed(WARM_UP + ["hang"] * 300)
    nacks = backlog.nacks()
    backlog.start("--queues=default")

    assert backlog.wait_until_stuck("hang", left=300) <= SLOTS
    assert backlog.nacks() == nacks


def stop_in_a_full_prefetch(backlog, later):
    backlog.add(plain, WARM_UP + ["gate"] * SLOTS + later)
    backlog.start("--queues=default")
    assert backlog.wait_until_stuck("gate", left=SLOTS + len(later)) > 2 * SLOTS


@pytest.mark.slow
def test_jobs_with_keys_beyond_the_limit_return_at_once(backlog, client):
    stop_in_a_full_prefetch(backlog, ["a"] * 300)
    add_keyed(["hang"] * 300)
    ids = {id_ for id_, fields in client.xrange("default") if "key" in fields}
    nacks = backlog.nacks()
    backlog.open_gate()
    until(lambda: backlog.starts().count("hang") == SLOTS)

    def held_keys():
        return [row for row in backlog.held() if row["message_id"] in ids]

    until(lambda: SLOTS <= len(held_keys()) <= 2 * SLOTS)
    assert backlog.attempts_given_back() == {0}
    assert backlog.nacks() - nacks <= 2 * WAITING_MAX


@pytest.mark.slow
def test_the_limit_is_for_all_queues_together_and_counts_unsent_acks(backlog):
    for queue in "default", "other":
        add_keyed(WARM_UP + ["hang"] * 300, queue)
    never_alone = (
        "from felixresp.tasks.worker.claims import settlements\n"
        "settlements.LINGER_S = 1000"
    )
    backlog.start(before=never_alone)
    until(lambda: backlog.starts().count("hang") == SLOTS)

    until(lambda: len(backlog.held() + backlog.held("other")) <= 2 * SLOTS)


@pytest.mark.slow
def test_a_few_jobs_with_keys_do_not_end_the_prefetch(backlog):
    stop_in_a_full_prefetch(backlog, WARM_UP + ["hang"] * 300)
    add_keyed(["b"] * 3 * SLOTS)
    backlog.open_gate()

    assert backlog.wait_until_stuck("hang", left=300) > 2 * SLOTS


def jobs(keys, stream="q"):
    """Return a job for each character. A dot means one without a key."""
    return [
        Delivery("q", stream, f"{key}-{at}", {"key": key.strip(".")}, 1, "receipt", "")
        for at, key in enumerate(keys)
    ]


def keys_of(parts):
    return ["".join(job.entry_id[0] for job in part) for part in parts]


def test_only_jobs_with_keys_and_without_a_slot_are_limited():
    keyed = KeyedJobs(slots=2)

    parts = keyed.admit("q", jobs("abc.de.f"), job_count=0)

    assert keys_of(parts) == ["abc.d.", "ef"]


def test_streams_share_the_limit_until_a_job_ends():
    keyed = KeyedJobs(slots=2)
    first, _ = keyed.admit("q", jobs("ab"), job_count=2)
    assert keys_of(keyed.admit("r", jobs("c.", "r"), job_count=4)) == [".", "c"]

    keyed.note_end(first[0])

    assert keys_of(keyed.admit("r", jobs("cd", "r"), job_count=4)) == ["c", "d"]


def test_unsent_settlements_count_as_held_keys():
    keyed = KeyedJobs(slots=2)
    first, _ = keyed.admit("q", jobs("abcd"), job_count=0)
    keyed.note_end(first[0])
    assert not keyed.holds_too_many

    keyed.admit("r", jobs("e", "r"), job_count=3)

    assert keyed.holds_too_many


@pytest.mark.parametrize(
    ("keys", "count"),
    [("a", SLOTS), ("a.", 12), ("a" + "." * 9, 44), (".", WAITING_MAX)],
)
def test_the_more_jobs_have_keys_the_fewer_are_prefetched(keys, count):
    keyed = KeyedJobs(SLOTS)

    keyed.admit("q", jobs("a" * 100), job_count=0)
    for _ in range(100):
        keyed.admit("q", jobs(keys * 20), job_count=0)

    assert keyed.limit_prefetch("q", WAITING_MAX) in (count - 1, count)
    assert keyed.limit_prefetch("q", WAITING_MAX) >= SLOTS
    assert keyed.limit_prefetch("other", WAITING_MAX) == WAITING_MAX
