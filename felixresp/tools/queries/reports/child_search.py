"""Search the task queues and their histories for the children of a job.

A job forgets its children when it succeeds, and there is no index of them. But each
child names its parent, also in its record.
"""

from __future__ import annotations

from collections.abc import Iterator

from felixresp.client.step_format import Parent
from felixresp.diagnosis.overview import Stream
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.reports.search import Found
from felixresp.tools.queries.reports.text_search import TextScan, TextSearch
from felixresp.tools.queries.steps import GROUP
from felixresp.tools.queries.text_replies import OwnText, as_text


class ChildSearch(TextSearch):
    _queue_rows = None

    def __init__(self, parent: Job, cursor: str) -> None:
        """``parent`` must come from the server. Otherwise a user could choose the text,
        and so search hidden arguments. Raises ValueError for a bad cursor."""
        start = Parent.text_start(*as_text([parent.key, parent.own_id, parent.id]))
        super().__init__(OwnText(start), cursor or "0", None)
        self._field_start = start.encode()

    @property
    def children(self) -> list[Found]:
        """Return the children found so far, by step and position."""
        return sorted(filter(self._is_child, self.jobs), key=_place_in_workflow)

    def _is_child(self, found: Found) -> bool:
        """Rule out a job that has the text elsewhere, as in its arguments."""
        return found.job.field(b"parent").startswith(self._field_start)

    def _scans_of(self, stream: Stream) -> Iterator[TextScan]:
        """Skip the streams and groups that no task worker reads."""
        if stream.has_tasks(GROUP) or stream.group(GROUP):
            yield from super()._scans_of(stream)

    def _groups_of(self, stream: Stream) -> list[bytes]:  # noqa: ARG002
        return [GROUP]


def _place_in_workflow(child: Found) -> tuple[str, int]:
    parent = child.job.parent
    return (parent.step, parent.position) if parent else ("", 0)
