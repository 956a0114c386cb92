"""The Jinja environment, with the templates' filters and globals."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from felixresp.text import escaping, formatting
from felixresp.tools.display import (
    databases,
    diagnosis,
    explanations,
    jobs,
    lease_advice,
    remedies,
    scheduling,
    steps,
    task_stats,
)
from felixresp.tools.display.hints import hint, redis_hint
from felixresp.tools.display.history import history_note
from felixresp.tools.display.lists import element_line
from felixresp.tools.display.matches import HOW_STORED, match_of
from felixresp.tools.display.task_calls import task_call
from felixresp.tools.queries.steps import GROUP
from felixresp.tools.queries.text_replies import as_bytes
from felixresp.tools.web.links import in_url, link, name_in_url, tab_link
from felixresp.tools.web.way_back import back_value
from felixresp.tools.web.widgets import findings, job_rows, queue_rows, signs, timeline
from felixresp.tools.web.widgets.charts import spark
from felixresp.tools.web.widgets.field_values import read_value
from felixresp.tools.web.widgets.task_charts import outcomes, run_times

HERE = Path(__file__).parent


class Rendering:
    def __init__(self, root: str, server: str) -> None:
        """``root`` is the path prefix of all pages; ``server`` is the server's name."""
        self._templates = Environment(
            loader=FileSystemLoader(HERE / "templates"),
            autoescape=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        self._templates.filters |= {
            "age": formatting.age,
            "brief": escaping.printable_value,
            "bytes": as_bytes,
            "clock": _clock,
            "content": jobs.content,
            "due": formatting.due,
            "duration": timeline.duration,
            "example": findings.example,
            "others_like": findings.others_like,
            "id_time": explanations.entry_time,
            "up_to": explanations.up_to,
            "in_url": in_url,
            "iso": _iso,
            "marked": job_rows.marked,
            "minute": lambda ms: _clock(ms)[:5],
            "timestamp": formatting.timestamp,
            "number": formatting.number,
            "pattern": explanations.pattern_line,
            "reason": escaping.reason_line,
            "progress": jobs.progress,
            "rate": formatting.rate,
            "text": escaping.printable,
            "url_name": name_in_url,
            "value": read_value,
        }
        self._templates.globals |= {
            "databases": databases,
            "counted": formatting.counted,
            "hint": hint,
            "redis_hint": redis_hint,
            "link": lambda route, /, **values: link(root, route, values),
            "badge": diagnosis.badge,
            "badge_sign": signs.badge_sign,
            "job_sign": signs.job_sign,
            "call_of": job_rows.call_of,
            "job_detail": job_rows.detail,
            "job_when": job_rows.when,
            "group_badge": diagnosis.group_badge,
            "element_line": element_line,
            "list_finding": diagnosis.list_finding,
            "limit_notes": scheduling.limit_notes,
            "stream_badge": diagnosis.stream_badge,
            "history_note": history_note,
            "how_stored": HOW_STORED,
            "back_value": back_value,
            "match_of": match_of,
            "spark": spark,
            "tab_link": partial(tab_link, root),
            "group_counts": queue_rows.group_counts,
            "queue_counts": queue_rows.queue_counts,
            "queue_notes": queue_rows.queue_notes,
            "outcomes": outcomes,
            "run_times": run_times,
            "tasks": task_stats,
            "stream_notes": scheduling.stream_notes,
            "sentence": diagnosis.sentence,
            "remedies": remedies.remedies,
            "jitter": remedies.jitter,
            "joint_death": explanations.joint_death,
            "lease_title": lease_advice.lease_title,
            "lease_figures": lease_advice.lease_figures,
            "lease_sentences": lease_advice.lease_sentences,
            "lease_commands": lease_advice.lease_commands,
            "child_of": steps.child_of,
            "join_summary": steps.join_summary,
            "wait_end": steps.wait_end,
            "task_group": GROUP,
            "task_call": task_call,
            "server": server,
        }

    def render(self, template: str, context: Mapping[str, object]) -> str:
        return self._templates.get_template(template).render(context)


def _clock(ms: int) -> str:
    """The time of day, in UTC."""
    return formatting.timestamp(ms, ms)


def _iso(ms: int) -> str:
    return datetime.fromtimestamp(ms // 1000, UTC).isoformat()
