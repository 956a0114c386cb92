"""Mutation tests: the simulation must find each bug planted in a copy of the source.

A bug is an exact piece of source text, or several, and what stands there instead.
A piece that is not there exactly once any more is an error, so that no bug is
planted nowhere.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from tests.simulation.runs import ROOT, SCHEDULING, Report, run_apart
from tests.simulation.scheduling.mutants import BUGS

ENGINE = Path("felixresp") / "engine"
ROUND = 500  # examples with one seed


class Edit(NamedTuple):
    file: str  # of the engine
    right: str
    wrong: str


class Mutant(NamedTuple):
    bug: str
    edits: Sequence[Edit]
    machine: str = "group"


MUTANTS = (
    Mutant(
        "cursor over a gap",
        [
            Edit(
                "groups/group.py",
                "stop = min(stop, index[start] - 1)",
                "stop = min(stop, index[start])",
            )
        ],
    ),
    Mutant(
        "attempt not counted on a nack",
        [
            Edit(
                "groups/settle.py",
                "if options.mode == SILENT:",
                "if options.mode in (SILENT, FAIL):",
            )
        ],
    ),
    Mutant(
        "stale receipt accepted",
        [
            Edit(
                "groups/settle.py",
                "and handout.nonce == nonce",
                "and handout.nonce != 0",
            )
        ],
    ),
    Mutant(
        "dead letter recorded after the cursor passed",
        [
            Edit(  # the frame has the end of the entry, the next one its letter
                "ledger.py",
                "        changes = self.changes\n        self.changes = []\n",
                """\
        from .changes import Died, Finished, HandedBack

        changes = self.__dict__.pop("late", [])
        for change in self.changes:
            if type(change) is not Died:
                changes.append(change)
                continue
            for letter in change.letters:
                known = {letter.id: 0}, {}, letter.dead_ms, change.outcome
                changes.append(HandedBack(change.target, *known, letter.reason))
                changes.append(Finished(change.target, [letter.id]))
            self.__dict__.setdefault("late", []).append(change)
        self.changes = []
""",
            ),
            Edit(
                "groups/group.py",
                "if id_ not in listed:",
                "if id_ not in self.histories:",
            ),
            Edit(
                "groups/applying.py",
                "if group.is_claimed(letter.id) or group.ended_suspended(letter.id):",
                "if letter.id in group.pending and group.is_claimed(letter.id):",
            ),
        ],
    ),
    Mutant(
        "redriven forgotten on restart",
        [
            Edit(
                "groups/stored/recovery.py",
                "    group.claim_timers.clear()\n",
                """\
    if group.dead_letters.redriven:
        group.finish(list(group.dead_letters.redriven))
    group.claim_timers.clear()
""",
            )
        ],
    ),
    Mutant(
        "delay lost on restart",
        [
            Edit(
                "groups/stored/recovery.py",
                "group.delay(id_, min(until_ms - set_back_ms, latest_ms))",
                "group.owe([id_])",
            )
        ],
    ),
    Mutant(
        "reserved entry given twice",
        [
            Edit(
                "groups/consumers/members.py",
                "        if reserved.get(id_) == client_id:\n",
                "        if id_ in group.pending:\n",
            ),
            Edit(
                "groups/consumers/members.py",
                "while ids and reserved.get(ids[-1]) != client_id:",
                "while ids and ids[-1] not in group.pending:",
            ),
        ],
    ),
    Mutant(
        "lapse ignored while a waiter waits",
        [
            Edit(
                "changes/groups.py",
                """\
    outcome: bytes  # Empty if the reply was never sent, which counts as no attempt.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = True
""",
                """\
    outcome: bytes
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
""",
            )
        ],
    ),
    Mutant(
        "seek keeping claims",
        [
            Edit(
                "groups/applying.py",
                '''\
    Dead letters stay, and redriven entries await redelivery again.
    """
    group.touch_all()
''',
                '''\
    """
    group.touch_all()
    group.head = group.cursor = change.head
    group.entries_read = change.entries_read
    group.entries_up_to_head = change.entries_up_to_head
    group.reorder()
    return
''',
            )
        ],
    ),
    Mutant(
        "cap off by one",
        [
            Edit(
                "groups/poll.py", "        limit = room\n", "        limit = room + 1\n"
            )
        ],
    ),
    Mutant(
        "last attempt alone after a nack",
        [
            Edit(
                "groups/dlq/isolation.py",
                "return None if attempt.outcome in NACKS else attempt",
                "return attempt",
            )
        ],
    ),
    Mutant(
        "single replies without end",
        [
            Edit(
                "groups/dlq/isolation.py",
                "if not until_ms or self._now_ms < until_ms:",
                "if True:",
            )
        ],
    ),
    Mutant(
        "poison-isolation cannot be turned off",
        [
            Edit(
                "groups/dlq/isolation.py",
                'group.settings.group_poison_isolation == "yes"',
                "group.mode.leases",
            )
        ],
    ),
    Mutant(
        "every restart costs an attempt",
        [
            Edit(
                "groups/consumers/history.py",
                "member.charged_ms + interval_ms",
                "member.charged_ms",
            )
        ],
    ),
    Mutant(
        "a restart costs every entry an attempt",
        [
            Edit(
                "groups/consumers/history.py",
                "charges_restart and is_first and",
                "charges_restart and",
            )
        ],
    ),
    Mutant(
        "a repeated read costs every entry an attempt",
        [Edit("groups/consumers/history.py", "if is_first and not (", "if not (")],
    ),
    Mutant(
        "a heartbeat costs an attempt",
        [Edit("groups/xclaim.py", " and not options.is_heartbeat", "")],
    ),
    Mutant(
        "a lone job gets a random delay",
        [Edit("groups/dlq/isolation.py", " or consumer.pending < 2", "")],
    ),
    Mutant(
        "a trim removes rejected dead letters",
        [
            Edit(
                "groups/sparing.py",
                "ids_of(letters)",
                '[one.id for one in letters if one.cause == b"attempts"]',
            )
        ],
    ),
    Mutant(
        "MAXLEN ~ deletes unfinished jobs",
        [Edit("streams/trimming.py", "length -= self.held_max", "pass")],
    ),
    *[Mutant(bug, [Edit(*edit)], SCHEDULING) for bug, *edit in BUGS],
)


def hunt(mutant: Mutant, examples: int, first_seed: int) -> Report:
    """Run the machine on the mutant until a promise breaks; counts all examples."""
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        plant(mutant, root)
        run = 0
        while True:
            count = min(ROUND, examples - run)
            report = run_apart(mutant.machine, count, first_seed, root)
            run += report.examples
            if report.broken or run >= examples or not report.examples:
                report.examples = run
                return report
            first_seed += 1


def plant(mutant: Mutant, root: Path) -> None:
    """Copy the sources to ``root``, with the bug in them."""
    # compiled modules would win over the sources, which have the bug
    without = shutil.ignore_patterns(".*", "*.so")
    for package in ("felixresp", "tests"):
        shutil.copytree(ROOT / package, root / package, ignore=without)
    for file, source in mutated_sources(mutant).items():
        (root / ENGINE / file).write_text(source)


def mutated_sources(mutant: Mutant) -> dict[str, str]:
    """The engine's files that the bug changes, by name."""
    sources: dict[str, str] = {}
    for edit in mutant.edits:
        source = sources.get(edit.file) or (ROOT / ENGINE / edit.file).read_text()
        if source.count(edit.right) != 1:
            msg = f"{mutant.bug}: {edit.file} has not this text once:\n{edit.right}"
            raise LookupError(msg)
        sources[edit.file] = source.replace(edit.right, edit.wrong)
    return sources
