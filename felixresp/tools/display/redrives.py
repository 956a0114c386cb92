"""Wording for redrives of workflows: orphans, and redrives from the start."""

from __future__ import annotations

from felixresp.text.escaping import printable
from felixresp.text.formatting import counted
from felixresp.tools.queries.queues.orphans import Orphans
from felixresp.tools.queries.queues.restart import Restart

FROM_START = (
    "All steps, signals and results are forgotten, and all children are cancelled or"
    " discarded. Every step runs again, also those that have succeeded."
)
IGNORING_UNDO = (
    "Workflows go on, and call a failed step again, even if an undo has followed it."
)
_WHY = (
    "whose parent has caught the failure or is gone. A retry could repeat what the"
    " parent has undone."
)
IS_ORPHAN = f"This is a child {_WHY}"
ALL_INCLUDED = f"This includes the children {_WHY}"


def left_out(orphans: Orphans, advice: str = "") -> list[str]:
    """Say how many orphans were left out, and if some jobs could not be checked."""
    lines = []
    if orphans.count:
        children = counted(orphans.count, "child", "children")
        lines.append(f"Left out: {children} {_WHY} {advice}".rstrip())
    if orphans.doubt:
        lines.append(
            "That counts children whose parent this user may not check: repeat this as"
            f" one who may read it and its steps ({printable(orphans.doubt.encode())})."
        )
    if orphans.denial:
        lines.append(
            f"This user cannot check for children {_WHY} None of the unchecked jobs is"
            f" left out ({printable(orphans.denial.encode())})."
        )

    return lines


def not_restarted(restart: Restart | None) -> list[str]:
    if not (restart and restart.busy):
        return []
    text = (
        f"{counted(restart.busy, 'job is', 'jobs are')} still dead: children were"
        " cancelled, but their code is running. Repeat this when it has ended."
    )
    return [text]
