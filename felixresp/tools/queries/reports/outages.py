"""Find when a task began to fail, from its failed and done jobs in each minute."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate
from math import log
from typing import NamedTuple

from felixresp.engine.rates import MINUTE_MS

# Shares of failed attempts. For each, the period that exceeds it most is a candidate.
_SHARES = 0.5, 0.2, 0.05
# In an outage, the share of failures is at least this many times that outside it.
_RISE_MIN = 3
_EVIDENCE_MIN = 10  # A log-likelihood ratio that chance hardly reaches in a day.
# An outage is over once the later successes would be this unlikely at its success rate.
_CHANCE = 0.01


@dataclass(frozen=True, slots=True)
class Outage:
    """A period in which a task failed far more often than otherwise."""

    since: int  # The start of its first minute, in Unix ms.
    until: int  # The end of its last minute.
    failed: int
    done: int
    is_over: bool


class _Minute(NamedTuple):
    number: int
    failed: int
    done: int


def find_outage(
    failed: Mapping[int, int], done: Mapping[int, int], *, has_recovered: bool
) -> Outage | None:
    """Find the outage that goes on, or else the clearest.

    ``has_recovered`` says that the latest job was done, and that the last failure is
    some time ago.
    """
    share = min(_SHARES)
    if not any(
        count > share * (count + done.get(minute, 0))
        for minute, count in failed.items()
    ):
        return None

    minutes = _minutes(failed, done)
    first = None
    start = 0
    while period := _clearest_period(minutes, start):
        failures, successes = _totals(minutes[period])
        _, later = _totals(minutes[period.stop :])
        is_over = (successes / (failures + successes)) ** later < _CHANCE

        outage = Outage(
            minutes[period.start].number * MINUTE_MS,
            (minutes[period.stop - 1].number + 1) * MINUTE_MS,
            failures,
            successes,
            is_over or has_recovered,
        )
        if not outage.is_over:
            return outage

        # This outage is over. Remove it, and look for a later one that goes on.
        first = first or outage
        del minutes[period]
        start = period.start
    return first


def _minutes(failed: Mapping[int, int], done: Mapping[int, int]) -> list[_Minute]:
    """List the minutes with their counts, in order.

    No period begins or ends between two failures, so those minutes become one.
    """
    numbers = sorted(done)
    before = [0, *accumulate(map(done.__getitem__, numbers))]
    minutes = []
    counted = 0
    for minute in sorted(failed):
        if gap := before[bisect_left(numbers, minute)] - counted:
            minutes.append(_Minute(minute - 1, 0, gap))
        minutes.append(_Minute(minute, failed[minute], done.get(minute, 0)))
        counted += gap + done.get(minute, 0)
    return [*minutes, _Minute(minutes[-1].number + 1, 0, before[-1] - counted)]


def _clearest_period(minutes: Sequence[_Minute], start: int) -> slice | None:
    """Find the period from ``start`` on that differs most from all other minutes."""
    all_failed, all_done = _totals(minutes)
    best = None
    best_evidence = -1.0

    for share in _SHARES:
        period = _heaviest_period(minutes, start, share)
        failed, done = _totals(minutes[period])
        rest_failed = all_failed - failed
        rest_done = all_done - done
        fit_apart = _log_likelihood(failed, done) + _log_likelihood(
            rest_failed, rest_done
        )
        evidence = fit_apart - _log_likelihood(all_failed, all_done)

        rest_total = rest_failed + rest_done
        has_risen = failed * rest_total >= _RISE_MIN * rest_failed * (failed + done)
        # If most of all attempts fail, that is an outage even without better minutes to
        # compare with.
        is_clear = all_failed > all_done or (has_risen and evidence >= _EVIDENCE_MIN)

        if failed and is_clear and evidence > best_evidence:
            best = period
            best_evidence = evidence
    return best


def _heaviest_period(minutes: Sequence[_Minute], start: int, share: float) -> slice:
    """Find the period with the most failures beyond this share.

    This is Kadane's algorithm.
    """
    best = slice(0, 0)
    best_excess = 0.0
    excess = 0.0

    for at, (_, failed, done) in enumerate(minutes[start:], start):
        if excess <= 0:
            start = at
            excess = 0.0
        excess += failed - share * (failed + done)
        if excess > best_excess:
            best = slice(start, at + 1)
            best_excess = excess
    return best


def _totals(minutes: Sequence[_Minute]) -> tuple[int, int]:
    return sum(one.failed for one in minutes), sum(one.done for one in minutes)


def _log_likelihood(failed: int, done: int) -> float:
    """Return the log-likelihood of these outcomes, if all were as likely to fail."""
    return sum(
        count * log(count / (failed + done)) for count in (failed, done) if count
    )
