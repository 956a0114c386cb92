"""The table of transitions.py as states.md shows it.

    python -m tests.engine.groups.diagram

writes it anew there, between the marks.
"""

from __future__ import annotations

from collections.abc import Sequence

from tests.engine.groups.transitions import STATES, TABLE, Step
from tests.support.repository import DOCS

PAGE = DOCS / "internals/states.md"
_BEGIN, _END = "<!-- steps -->\n", "<!-- -->\n"
_HEAD = (
    "| event | state | attempts | if out of attempts | if deleted |",
    "|---|---|---|---|---|",
)


def with_steps(page: str) -> str:
    """The page with the steps as they are."""
    before, _, rest = page.partition(_BEGIN)
    _, _, after = rest.partition(_END)
    steps = "\n\n".join("\n".join(_lines(state)) for state in STATES)
    return f"{before}{_BEGIN}\n{steps}\n\n{_END}{after}"


def _lines(state: str) -> Sequence[str]:
    steps: dict[Step, list[str]] = {}
    for event, row in TABLE.items():
        steps.setdefault(row[state], []).append(event)
    del steps[Step("")]  # Refused.
    rows = [_row(events, step) for step, events in steps.items()]
    return [f"### {state}", "", *_HEAD, *rows]


def _row(events: Sequence[str], step: Step) -> str:
    cells = (
        ", ".join(events),
        step.to or "refused",
        step.attempts,
        step.spent,
        step.gone,
    )
    return f"| {' | '.join(cells)} |"


if __name__ == "__main__":
    PAGE.write_text(with_steps(PAGE.read_text()))
