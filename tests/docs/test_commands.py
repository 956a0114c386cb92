"""The command reference has every command that Redis lacks, and every reply field."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest
from redis import Redis

from felixresp.commands.table import COMMANDS
from tests.support.repository import DOCS
from tests.support.server_process import HOST, ServerProcess

PAGES = sorted(DOCS.glob("reference/commands/*.md"))
TEXT = "\n".join(page.read_text() for page in PAGES)
OWN = [
    command.name.decode().replace("|", " ").upper()
    for outer in COMMANDS.values()
    for command in outer.subcommands.values() or [outer]
    if command.row.since.startswith("0.") and not command.name.endswith(b"|help")
]
_LETTER = (
    "id present attempts cause reason last-consumer first-delivered dead-at redriven"
)
_REASON = "reason cause count first last"
_PATTERN = f"{_REASON} id pattern pattern-id varies"
_JOB = "id state attempts consumer since until reason fields cut"
# In their order, on which a RESP2 client may rely. A map's fields follow its name.
FIELDS = {
    "XPOLL jobs workers bob": "attempts receipt deadline skipped-before last-reason",
    "XEXPLAIN jobs workers": """
        cursor head tail pending-above-cursor blocked-by waits-for id state present
        attempts deliveries first-delivered consumer user until last-reason history
        consumer began lasted ended reason key behind renewed died-together
        advised-backoff key-paused disconnected retention held-by group id
        state""",
    "XOVERVIEW": """
        now streams states matching waiting in-work oldest added-rate finished-rate
        dead-letters rows key state length newest added added-rate waiting in-work
        oldest finished-rate dead-letters groups name state since waiting in-work
        delayed owed oldest finished finished-rate dead-letters dead-hour workers
        last-poll blocked-by keys keys-blocked rate key-rate expired deliverable
        consumers longest-run longest-run-id failing-since failing-id suspended
        ran-twice advised-timeout mode last-recovery failing-deliveries died-together
        advised-backoff first-wait overdue-run backlog-time late-ms failing-ms
        also-blocked-by keys-blocked-by lapsed has-suspects has-keys unseen paused-keys
        paused-jobs paused-waiting paused-retrying largest-paused trimmed-hour abandoned
        beyond-maxlen
        group-count scheduled next-due cron-schedules retention held-by group id state
        due-field unique-field max-backlog first-wait overdue-run backlog-full
        recently-refused recently-expired recent-jobs scheduled
        first-wait overdue-run paused-keys paused-jobs unexpected-wait trimmed-hour
        full-backlogs paused-backlogs recently-refused unexpected-expired any-paused""",
    "XGROUP DESCRIBE jobs workers": """
        head cursor tail lag backlog in-flight claimed delayed owed dead-letters
        redriven oldest-pending id age state holder attempts next-deadline blocked-by
        polls-capped skipped lapsed-while-connected mode paused visibility-ms
        visibility-learned settings state since finished finished-rate blocked-since
        allowed allowed-on-jobs allowed-on-many-jobs
        keys keys-ready unseen expired suspended
        visibility-set chosen-settings measured history-length key-rules has-history""",
    "XGROUP WORKERS jobs workers": (
        "name holds oldest attempts since until last-poll connected"
    ),
    "XGROUP CLAIMS jobs workers alice": "id attempts since until",
    "XGROUP HOUR jobs workers": "until added finished",
    "XGROUP RETRIES jobs workers": _PATTERN,
    "XDLQ LIST jobs workers": _LETTER,
    "XDLQ SCAN jobs workers 0": f"{_LETTER} fields cut",
    "XDLQ REASONS jobs workers": _REASON,
    "XDLQ REASONS jobs workers BYPATTERN": _PATTERN,
    "XJOB SCAN jobs workers SCHEDULED 0": _JOB,
    "XJOB GET jobs workers 1-0": _JOB,
    "XSCHEDULE LIST jobs": "id due fields",
    "XCRON LIST jobs": "name line tz stamp next fields",
    "XCFGGET jobs": (
        "idmp-duration idmp-maxsize due-field unique-field retention max-backlog"
    ),
}


@pytest.fixture
def client(server: ServerProcess) -> Iterator[Redis]:
    """Of a queue with a job in each state, and a cron schedule."""
    with Redis(HOST, server.port, protocol=3, decode_responses=True) as connected:
        for line in (
            "FLUSHALL",
            *(f"XADD jobs {number}-0 job resize" for number in range(1, 5)),
            "XPOLL jobs workers alice COUNT 3",
            "XNACK jobs workers FAIL IDS 1 2-0 DELAY 600000 REASON later",
            "XNACK jobs workers FATAL IDS 1 3-0 REASON never",
            "XCFGSET jobs DUE-FIELD due",
            "XADD jobs * due +600000",
            "XCRON SET jobs report @yearly FIELDS job report",
        ):
            connected.execute_command(*line.split())
        yield connected


def _fields(reply: object) -> Iterator[str]:
    if isinstance(reply, list):
        for part in reply:
            yield from _fields(part)
    elif isinstance(reply, dict):
        for name, value in reply.items():
            yield name
            if name not in ("settings", "states"):  # Other pages list these.
                yield from _fields(value)


@pytest.mark.parametrize("command", OWN)
def test_a_command_that_redis_lacks_has_its_syntax(command: str) -> None:
    assert re.search(
        rf"^{command}( [A-Z]+)? (key|id|count|<|\[)|^{command}$", TEXT, re.MULTILINE
    )


@pytest.mark.parametrize("line", FIELDS)
def test_a_reply_keeps_its_fields_and_each_is_explained(
    client: Redis, line: str
) -> None:
    fields = list(_fields(client.execute_command(*line.split())))

    assert fields == FIELDS[line].split()
    assert set(fields) <= set(re.findall(r"`([a-z-]+)`", TEXT.lower()))


def test_each_queue_state_is_explained(client: Redis) -> None:
    page = (DOCS / "reference/operations/tools.md").read_text()
    rows = re.findall(r"\| (?:yes|no) \| `(\w+)` \|$", page, re.MULTILINE)

    assert {*rows, "look", "dead"} == set(client.execute_command("XOVERVIEW")["states"])


def test_the_counters_of_groups_are_those_that_info_has(client: Redis) -> None:
    counters = set(client.info("groups"))
    explained = TEXT.partition("\n## INFO groups\n")[2].partition("\n#")[0]
    settings = (DOCS / "reference/settings.md").read_text()

    assert set(re.findall(r"`([a-z]+_[a-z_]+)`", explained)) == counters
    assert set(re.findall(r"`([a-z]+_[a-z_]+)`", settings)) <= counters
