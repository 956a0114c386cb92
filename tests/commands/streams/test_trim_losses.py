"""What the log says of the unfinished jobs that a trim deletes."""

from __future__ import annotations

import random
import re
from collections import Counter

import pytest

from felixresp.engine.groups.stats.trim_losses import PENDING_MAX
from felixresp.engine.groups.stored.eviction import evict
from felixresp.engine.rates import MINUTE_MS
from felixresp.job_format import HISTORY_NAME, side_key
from tests.commands.lanes.jobs import Jobs
from tests.storage.harness import JournalHarness, small

TRIMMED = (
    "trimmed, and will not be delivered; raise the trim's limit,"
    " or keep such jobs with XCFGSET and RETENTION ACKED"
)
LONG_CLAIMS = "visibility-timeout-ms 3600000"


def counts(jobs):
    """By group, since the last call."""
    jobs.keyspace.ledger.group_log.flush_all()
    found = Counter()
    for line in jobs.logged("trimmed, and will not be delivered"):
        name, count = re.match(r"group '(.+?)' of .*: (\d+) ", line).groups()
        found[name] += int(count)
    return found


@pytest.mark.parametrize(
    ("trim", "lost"),
    [
        ("XTRIM s MAXLEN 2", 5),
        ("XTRIM s MAXLEN ~ 2", 4),
        ("XTRIM s MAXLEN ~ 0 LIMIT 3", 1),
        ("XTRIM s MINID 5", 2),
        ("XTRIM s MINID ~ 6 KEEPREF", 1),
        ("XTRIM s MAXLEN 0 DELREF", 7),
        ("XADD s MAXLEN 0 * k v", 8),
        ("XADD s DELREF MINID 4 * k v", 1),
        ("XTRIM s MAXLEN 7", 0),
        ("XTRIM s MAXLEN 0 ACKED", 0),
        ("XDEL s 3 4", 0),
    ],
)
def test_a_trim_logs_the_jobs_that_were_never_delivered(trim, lost):
    jobs = Jobs()
    jobs.add(*"abcdefghi")
    jobs.ack(*jobs.poll(2))

    jobs.script(trim)

    subject = "job was" if lost == 1 else "jobs were"
    line = f"group 'g' of stream 's': {lost} unfinished {subject} {TRIMMED}"
    assert jobs.logged() == ([line] if lost else [])


@pytest.mark.parametrize("before", ["XGROUP DESTROY s g", "XCFGSET s RETENTION ACKED"])
def test_nothing_is_lost_without_groups_or_with_a_retention(before):
    jobs = Jobs()
    jobs.add("a", "b")
    jobs.script(f"{before}\nXTRIM s MAXLEN 0")

    assert jobs.logged() == []


def test_a_group_that_lags_for_ever_has_a_line_a_minute():
    jobs = Jobs()
    for _ in range(3):
        jobs.script("XADD s MAXLEN 0 * k v\n" * 10)
        jobs.wait(MINUTE_MS)

    assert [line.split()[5] for line in jobs.logged()] == ["1", "9", "10", "10"]


def test_a_running_job_counts_only_if_its_worker_does_not_finish_it():
    jobs = Jobs("visibility-timeout-ms 100")
    jobs.add(*"abcde")
    finished, failed, _lapsed, deleted, retrying = jobs.poll()
    jobs.nack(retrying, options="DELAY 50")
    jobs.script(f"XDEL s {deleted}\nXTRIM s MAXLEN 0")
    assert counts(jobs) == {"g": 1}

    jobs.ack(finished)
    jobs.nack(failed)
    assert counts(jobs) == {"g": 1}

    jobs.wait(100)
    assert (jobs.poll(), jobs.group.pending, counts(jobs)) == ([], {}, {"g": 1})


def test_in_mode_redis_a_pending_job_counts_when_a_recovery_loop_drops_it():
    jobs = Jobs("mode redis")
    jobs.add("a", "b")
    jobs.poll()
    jobs.script("XTRIM s MAXLEN 0\nXACK s g 1")
    assert counts(jobs) == {}

    jobs.script("XAUTOCLAIM s g other 0 0")

    assert counts(jobs) == {"g": 1}


@pytest.mark.parametrize("settings", ["", "mode redis"])
@pytest.mark.parametrize(
    ("before", "claim", "lost"),
    [
        ("", "XAUTOCLAIM s g other 60000 0", 0),
        ("", "XCLAIM s g other 60000 1", 0),
        ("", "XCLAIM s g alice 0 1 JUSTID", 0),
        ("", "XAUTOCLAIM s g other 5 0", 1),
        ("disconnect", "XAUTOCLAIM s g other 60000 0", 1),
        ("redeliver", "XAUTOCLAIM s g other 60000 0", 1),
    ],
)
def test_a_claim_that_drops_a_running_job_is_no_loss(settings, before, claim, lost):
    jobs = Jobs(f"{LONG_CLAIMS} {settings}")
    jobs.add("a")
    worker = jobs.connect()
    jobs.script_as(worker, "XREADGROUP GROUP g alice STREAMS s >")
    if before == "redeliver":
        jobs.script("XCLAIM s g bob 0 1")
    jobs.script("XTRIM s MAXLEN 0")
    jobs.wait(10)
    if before == "disconnect":
        jobs.keyspace.detach(worker.id, jobs.now_ms)

    jobs.script(claim)

    assert (jobs.group.pending, counts(jobs)["g"]) == ({}, lost)


def test_running_jobs_that_were_acknowledged_are_forgotten():
    jobs = Jobs()
    for _ in range(50):
        jobs.add("a")
        running = jobs.poll()
        jobs.script("XTRIM s MAXLEN 0")
        jobs.ack(*running)

    assert len(jobs.group.activity.trimmed_running) <= 3
    assert counts(jobs) == {}


@pytest.mark.slow
def test_a_group_that_never_acknowledges_remembers_a_limited_number():
    jobs = Jobs("mode redis")
    for _ in range(2):
        jobs.fill([b""] * PENDING_MAX)
        jobs.poll(PENDING_MAX)
        jobs.script("XTRIM s MAXLEN 0")

    assert len(jobs.group.activity.trimmed_running) == PENDING_MAX


def test_a_group_that_reads_a_history_loses_records_to_its_limit():
    jobs = Jobs()
    jobs.add("a", "b", "c")
    history = side_key("s", HISTORY_NAME)
    jobs.script(f"XGROUP CREATE {history} export 0 MKSTREAM")
    for number in jobs.poll():
        jobs.script(f"XJOB FINISH s g {history} 1 {number} '' ''")

    assert counts(jobs) == {"export": 2}


def test_counting_reads_nothing_from_disk():
    jobs = Jobs()
    jobs.add(*"abcdefghij")
    for number in jobs.poll(6):
        jobs.nack(number)
    jobs.chill(b"s")
    evicted = list(jobs.server.shelf)

    jobs.script("XTRIM s MAXLEN ~ 1")

    assert len(evicted) == 3
    assert (jobs.server.loaded, counts(jobs)) == ([], {"g": 9})


def test_an_evicted_group_loses_its_new_jobs():
    jobs = Jobs()
    jobs.add("a", "b", "c")
    jobs.ack(*jobs.poll(1))
    evict(jobs.group)

    jobs.script("XTRIM s MAXLEN 0")

    assert (jobs.server.loaded, counts(jobs)) == ([], {"g": 2})


def test_a_replay_logs_nothing(tmp_path):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**20))
    harness.open()
    jobs = Jobs(harness=harness)
    jobs.add("a", "b")
    jobs.script("XTRIM s MAXLEN 0")
    assert counts(jobs) == {"g": 2}

    jobs.restart(crash=True)

    assert counts(jobs) == {}
    harness.close()


class Model:
    """Runs random commands, and looks at every entry before and after each trim."""

    def __init__(self, seed, *, is_in_order):
        self.random, self.is_in_order = random.Random(seed), is_in_order
        self.jobs = jobs = Jobs(f"{LONG_CLAIMS} max-attempts 2")
        jobs.script(
            f"""
            XGROUP CREATE s lanes 0
            XGROUP CONFIG SET s lanes key-field k priority-field p {LONG_CLAIMS}
            XGROUP CREATE s redis 0
            XGROUP CONFIG SET s redis mode redis
            """
        )
        self.stream = jobs.group.stream
        self.groups = {name.decode(): one for name, one in self.stream.groups.items()}
        self.running = {name: set() for name in self.groups}  # When they were trimmed.
        self.lost = Counter()

    def step(self):
        pick, jobs = self.random.choice, self.jobs
        name = pick(list(self.groups))
        held = pick([id_ >> 64 for id_ in self.groups[name].pending] or [0])
        recent = max(jobs.last - self.random.randrange(12), 1)
        lines = [
            *[f"XREADGROUP GROUP {name} w COUNT {pick([1, 5])} STREAMS s >"] * 4,
            *[f"XACK s {name} {held}"] * 3,
            *[f"XNACK s {name} FAIL IDS 1 {held} {pick(['', 'DELAY 500'])}"] * 3,
            f"XNACK s {name} FATAL IDS 1 {held}",
            f"XAUTOCLAIM s {name} other 0 0 COUNT 2",
            f"XDLQ REDRIVE s {name} IDS 1 {recent}",
            f"XDLQ DISCARD s {name} IDS 1 {recent}",
            f"XDEL s {recent}",
        ]
        if not self.is_in_order:
            lines += [
                f"XCLAIM s {name} w 0 {recent} FORCE",
                f"XACK s {name} {recent}",
                f"XGROUP SETID s {name} {recent}",
            ]
        chance = self.random.random()
        if chance < 0.15:
            jobs.add(*(f"{pick('abc')}:{pick('012')}" for _ in range(2)))
        elif chance < 0.2:
            jobs.wait(pick([10, 600]))
        elif chance < 0.25:
            self.trim(recent)
        else:
            jobs.run(line := pick(lines))
            if line.startswith("XACK"):
                self.running[name].discard(int(line.split()[-1]) << 64)
        for each, running in self.running.items():
            dropped = running - self.groups[each].pending.keys()
            running.difference_update(dropped)
            self.lost[each] += len(dropped)

    def trim(self, recent):
        pick, before = self.random.choice, self.entries()
        waiting, running = {}, {}
        for name, group in self.groups.items():
            pending = before & group.pending.keys()
            running[name] = set(filter(group.is_claimed, pending))
            waiting[name] = {*filter(group.is_new, before), *pending} - running[name]
        sign, policy = pick("=~"), pick(["", "", "", "KEEPREF", "DELREF", "ACKED"])
        how = pick([f"MAXLEN {sign} {pick([0, 4, 9])}", f"MINID {sign} {recent}"])
        limit = pick(["", "LIMIT 4"]) if sign == "~" else ""
        self.jobs.script(f"XTRIM s {how} {limit} {policy}")
        gone = before - self.entries()
        for name in self.groups:
            self.lost[name] += len(gone & waiting[name])
            self.running[name] |= gone & running[name]

    def entries(self):
        ids = (number << 64 for number in range(1, self.jobs.last + 1))
        return set(filter(self.stream.contains, ids))


@pytest.mark.slow
@pytest.mark.parametrize("is_in_order", [True, False])
@pytest.mark.parametrize("seed", range(6))
def test_the_count_is_the_naive_one_or_out_of_order_at_most_that(seed, is_in_order):
    model, total = Model(seed, is_in_order=is_in_order), 0
    for _ in range(1500):
        model.lost.clear()
        model.step()
        logged = counts(model.jobs)
        total += logged.total()
        assert logged == model.lost if is_in_order else logged <= model.lost

    assert total > 100
