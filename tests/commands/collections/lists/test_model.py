"""Random list commands beside Python lists, with checkpoints, failures and restarts."""

from random import Random
from unittest.mock import patch

import pytest

from felixresp.engine.collections.list_chunks import CHUNK_BYTES
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import NIL_ARRAY, OK
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness

from .stored import Stored

pytestmark = pytest.mark.slow(everywhere=True)

KEYS = b"a", b"a", b"a", b"b", b"c"
ELEMENTS = [b"", b"\r\n", b"1", b"2", *(b"%d" % n * 3000 for n in range(6))]


class Run:
    def __init__(self, harness, seed):
        self.harness, self.stored, self.dice = harness, Stored(harness), Random(seed)
        self.lists = {key: [] for key in KEYS}
        self.unsent = []  # Replies: their parts, and what they must say.
        self.unconfirmed = []  # Blocking pops: change, key, whether left, elements.
        self.cold_steps = 0

    def check(self, expected, *words):
        assert self.stored.call(*words) == encode(expected, 2), words

    def step(self):
        key = self.dice.choice(KEYS)
        self.cold_steps += any(not c.resident for c in self.stored.chunks(key))
        steps = {
            self.push: 10, self.pop: 4, self.blocking_pop: 3, self.move: 2, self.put: 6,
            self.remove: 2, self.find: 3, self.read: 3, self.trim: 1, self.whole: 1,
            self.deliver: 3, self.store: 8, self.restart: 1,
        }  # fmt: skip
        (step,) = self.dice.choices(list(steps), list(steps.values()))
        step(key, self.lists[key], self.dice.random() < 0.5)

    def push(self, key, model, left):
        kinds = self.dice.choice((ELEMENTS, ELEMENTS, ELEMENTS, ELEMENTS[:4]))
        count = self.dice.choice((1, 1, 5, 30) if kinds is ELEMENTS else (1, 300))
        new = self.dice.choices(kinds, k=count)
        model[:] = new[::-1] + model if left else model + new
        self.check(len(model), "LPUSH" if left else "RPUSH", key, *new)

    def take(self, model, left):
        count = self.dice.choice((1, 1, 2, 9, 60))
        return count, [model.pop(0 if left else -1) for _ in model[:count]]

    def pop(self, key, model, left):
        count, taken = self.take(model, left)
        self.check(taken or NIL_ARRAY, "LPOP" if left else "RPOP", key, count)

    def blocking_pop(self, key, model, left):
        if model:
            count, taken = self.take(model, left)
            end = "LEFT" if left else "RIGHT"
            self.check([key, taken], "BLMPOP", 0, 1, key, end, "COUNT", count)
            self.unconfirmed.append((*self.stored.handed, key, left, taken))

    def put_back(self, pops):
        for _, key, left, taken in reversed(pops):
            model = self.lists[key]
            model[:] = taken + model if left else model + taken[::-1]

    def move(self, key, model, left):
        other = self.dice.choice(KEYS)
        moved = model.pop(0 if left else -1) if model else None
        if moved is not None:
            self.lists[other].insert(0, moved)
        self.check(moved, "LMOVE", key, other, "LEFT" if left else "RIGHT", "LEFT")

    def put(self, key, model, left):
        if not model:
            return
        new, at = self.dice.choice(ELEMENTS), self.dice.randrange(len(model))
        model[at] = pivot = b"%d" % self.dice.getrandbits(60) + new
        self.check(OK, "LSET", key, at, pivot)
        model.insert(model.index(pivot) + (not left), new)
        self.check(
            len(model), "LINSERT", key, "BEFORE" if left else "AFTER", pivot, new
        )

    def matches(self, model, left):
        element = self.dice.choice(ELEMENTS)
        found = [at for at, other in enumerate(model) if other == element]
        return element, found if left else found[::-1], self.dice.choice((0, 1, 4))

    def remove(self, key, model, left):
        element, found, count = self.matches(model, left)
        gone = set(found[: count or None])
        model[:] = [other for at, other in enumerate(model) if at not in gone]
        self.check(len(gone), "LREM", key, count if left else -count, element)

    def find(self, key, model, left):
        element, found, count = self.matches(model, left)
        rank, maxlen = self.dice.choice((1, 3)), self.dice.choice((20, 200, 10**6))
        near = [at for at in found if (at if left else len(model) - 1 - at) < maxlen]
        options = "RANK", rank if left else -rank, "COUNT", count, "MAXLEN", maxlen
        self.check(near[rank - 1 :][: count or None], "LPOS", key, element, *options)

    def read(self, key, model, _):
        start = self.dice.randrange(len(model) + 1)
        stop = start + self.dice.choice((1, 10, 1000))
        self.check(model[start] if model[start:] else None, "LINDEX", key, start)
        parts = self.stored.begin("LRANGE", key, start, stop - 1)
        self.unsent.append((parts, encode(model[start:stop], 2)))

    def trim(self, key, model, _):
        start, end = self.dice.choices((0, 1, 10, 200), k=2)
        model[:] = model[start : max(len(model) - end, 0)]
        self.check(OK, "LTRIM", key, start, -1 - end)

    def whole(self, key, model, copies):
        other = self.dice.choice(KEYS)
        if other == key and copies:
            self.check(OK, "FLUSHDB")
            self.lists, self.unconfirmed = {key: [] for key in KEYS}, []
        elif other != key and model:
            self.lists[other] = list(model)
            if copies:
                self.check(1, "COPY", key, other, "REPLACE")
            else:
                self.check(OK, "RENAME", key, other)
                model.clear()

    def deliver(self, _key, _model, is_gone):
        if self.unsent:
            parts, expected = self.unsent.pop(0)
            assert self.stored.send(parts) == expected
        if is_gone:
            pops, self.unconfirmed = self.unconfirmed[-2:], self.unconfirmed[:-2]
            self.harness.keyspace.return_claims([pop[0] for pop in pops], 0)
            self.put_back(pops)

    def store(self, _key, _model, _left):
        harness, what = self.harness, self.dice.randrange(6)
        harness.commit()
        harness.finish()
        if what == 0:
            where = "felixresp.storage.formats.records.encode_state"
            with patch(where, side_effect=OSError):
                assert not harness.store.checkpoint(wait=True)
        elif what == 1:
            assert harness.store.checkpoint(wait=True)
        elif what == 2:  # Only the cut: later steps change what it has to store.
            harness.store.checkpoint(wait=False)
        harness.tick()

    def restart(self, _key, _model, clean):
        self.harness.commit()
        self.harness.finish()
        self.harness.stop() if clean else self.harness.crash()
        self.harness.resume()
        self.put_back(self.unconfirmed)
        self.unsent, self.unconfirmed = [], []
        for key, model in self.lists.items():
            self.check(model, "LRANGE", key, 0, -1)
        self.harness.tick()


def one_chunk():
    return small(checkpoint_bytes=2**30, cache_max_bytes=CHUNK_BYTES + 4000)


def play(harness, seed, steps):
    harness.open()
    try:
        run = Run(harness, seed)
        for _ in range(steps):
            run.step()
        run.restart(b"", [], clean=False)
        run.check(OK, "FLUSHALL")
        run.stored.chill()
        assert harness.keyspace.ledger.cache.bytes == 0
    finally:
        harness.close()
    return run


@pytest.mark.parametrize("seed", range(2))
def test_lists_follow_the_model_with_a_cache_of_one_chunk(tmp_path, seed):
    run = play(JournalHarness(tmp_path, one_chunk()), seed, 300)

    assert run.cold_steps > 10


@pytest.mark.slow
def test_lists_follow_the_model_over_postgresql(database):
    run = play(PostgresHarness(database, one_chunk()), 2, 150)

    assert run.cold_steps > 10
