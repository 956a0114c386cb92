"""The commit delay: a slow commit waits briefly for clients in lockstep.

Such clients send again as soon as they have their reply. If the next commit started
with the first of them, the rest would wait for that whole commit and then for their
own. The delay is a fraction of a commit's time.

A disk blocks the server, which cannot see who comes back during a commit. So
CommitDelay tries a delay, and keeps it while it helps. With PostgreSQL the server sees
every arrival, so Lockstep waits only for clients that have been prompt.
"""

from __future__ import annotations

from collections.abc import Iterable

from felixresp.server.net.output import Output

# Only slower commits are worth a delay: the loop's timers count in milliseconds.
_SLOW_S = 0.0015
_STALL_S = 0.03  # Cap on a sample of commit time, to ignore disk stalls.
_DELAY_SHARE = 0.3  # Longest delay, as a share of the mean commit time.
_EWMA_WEIGHT = 0.1  # Weight of the newest sample in the mean commit time.
# A delay has helped if this share of the batch's clients came during it.
_GAIN_MIN = 0.2
_COOLDOWN_COMMITS = 10  # Commits without delay after a delay that did not help.
# A client is waited for after this many prompt returns in a row. One is no proof: a
# worker returns at once after its ack, but not after it got a job.
_PROMPT_RETURNS = 4
# A cap on the delay, as commits take seconds while PostgreSQL is in trouble.
_DELAY_S_MAX = 0.03


class CommitDelay:
    """Chooses the delay of a commit to a disk, by whether the last delays helped."""

    def __init__(self) -> None:
        self._commit_s = 0.0  # Moving average.
        # Clients that have been answered, and have not sent again.
        self._expected: set[object] = set()
        self._absent_max = 0  # Expected clients that need not be waited for.
        self._arrived = 0  # Clients waiting for the next commit.
        self._arrived_before_delay = 0
        self._cooldown = 0

    @property
    def is_slow(self) -> bool:
        return self._commit_s > _SLOW_S

    @property
    def enough(self) -> bool:
        """Whether nearly all expected clients have sent again."""
        return len(self._expected) <= self._absent_max

    def committed(self, took_s: float, *, waited: bool) -> None:
        self._commit_s += _EWMA_WEIGHT * (min(took_s, _STALL_S) - self._commit_s)

        timed_out = waited and not self.enough
        if (
            timed_out
            and self._arrived - self._arrived_before_delay < _GAIN_MIN * self._arrived
        ):
            self._cooldown = _COOLDOWN_COMMITS
        elif self._cooldown:
            self._cooldown -= 1

        self._expected.clear()
        self._arrived = 0

    def answered(self, clients: Iterable[object]) -> None:
        """Expect these clients to send again, now that they have their replies."""
        if self.is_slow and not self._cooldown:
            self._expected.update(clients)
            self._absent_max = len(self._expected) // 10

    def arrived(self, client: object) -> None:
        """Record that the client waits for the next commit."""
        self._arrived += 1
        if self._expected:  # Always empty on a fast disk.
            self._expected.discard(client)

    def wait_s(self) -> float:
        """Seconds to delay the commit that could start now; 0 for no delay."""
        if self.enough:
            return 0.0
        self._arrived_before_delay = self._arrived
        return _DELAY_SHARE * self._commit_s


class Lockstep:
    """Chooses the delay of a commit to PostgreSQL, by which clients are prompt."""

    def __init__(self) -> None:
        self.until_s = 0.0  # The end of the delay. A client back before it is prompt.
        self._last_commit_s = 0.0
        # Clients that the last commit answered, until they send again.
        self._answered: set[Output] = set()
        # The answered clients that are usually prompt.
        self._awaited: set[Output] = set()

    def committed(self, since_s: float, now_s: float) -> None:
        # The shorter of the last two commits counts, so a single stall is ignored.
        commit_s = min(now_s - since_s, self._last_commit_s)
        self._last_commit_s = now_s - since_s
        delay_s = min(_DELAY_SHARE * commit_s, _DELAY_S_MAX)
        self.until_s = now_s + delay_s if commit_s > _SLOW_S else 0.0
        self._answered.clear()
        self._awaited.clear()

    def answered(self, outputs: list[Output]) -> None:
        if self.until_s:
            for output in outputs:
                self._answered.add(output)
                if output.prompt_returns >= _PROMPT_RETURNS:
                    self._awaited.add(output)

    def arrived(self, output: Output, now_s: float) -> bool:
        """Record that the client waits for a commit. Returns whether it is the last
        awaited one."""
        is_prompt = now_s < self.until_s and output in self._answered
        output.prompt_returns = output.prompt_returns + 1 if is_prompt else 0
        is_last = len(self._awaited) == 1 and output in self._awaited

        # Forget the client, so that its second arrival does not count as prompt: a
        # pipeline that spans two commits cannot send again after the first.
        self._answered.discard(output)
        self._awaited.discard(output)
        return is_last

    def is_waiting(self, now_s: float) -> bool:
        return len(self._awaited) > 0 and now_s < self.until_s
