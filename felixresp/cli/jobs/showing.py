"""``felixresp jobs show``: a job in its queue, or else its record or its result."""

from __future__ import annotations

import os
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import replace

from felixresp.cli.admin.entry import field_lines, show_entry
from felixresp.cli.admin.entry_steps import children_hint, parent_lines
from felixresp.cli.admin.queue_argument import named_queue
from felixresp.cli.jobs.lookup import missing_job, only_job
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.terminal import BOLD, Terminal
from felixresp.client.errors import ReplyError
from felixresp.client.job_state import Located, by_result
from felixresp.text.escaping import printable, reason_text, value_lines
from felixresp.tools.display.history import history_note, record_fields, record_summary
from felixresp.tools.display.jobs import content, progress
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.finding import find_job
from felixresp.tools.queries.history import find_record, read_history
from felixresp.tools.queries.jobs import SUCCEEDED, Job
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.reports.search import Result
from felixresp.tools.queries.steps import Steps, read_steps
from felixresp.tools.queries.text_replies import as_bytes, as_text


def show(server: Client, args: Namespace) -> int:
    queue, id_ = named_queue(server, args), os.fsencode(args.id)
    job = only_job(server, find_job(queue.keys, queue.group, id_), id_)
    if job is None:
        job = _record_or_error(server, queue, id_, as_json=args.json)
    elif job.state == "finished":
        # A finished job's entry stays in the stream for a moment, so look for the job's
        # record in the history.
        job = server.run(find_record([job.key], queue.group, job.id)) or job

    ended = Located("")
    if job.state == "finished" and queue.is_of_tasks:
        ended = _stored_result(server, [job.key], job.own_id)

    if job.state == SUCCEEDED:
        _print_record(job, queue, as_json=args.json)
    elif args.json:
        steps = server.run(read_steps(job.key, job.id, job.fields))
        state = ended.state if ended.result else job.state
        print(json_line(replace(job, state=state), steps=steps))
    elif ended.result:
        _print_result(ended, id_, as_json=False)
        print("", *field_lines(Terminal(), job.fields), sep="\n")
    elif queue.streams[queue.keys.index(job.key)].group_count:
        args.key, args.group, args.id = job.key, queue.group, job.id
        return show_entry(server, args)
    else:  # Without a group there are no attempts.
        state = Terminal().paint(job.state.capitalize(), BOLD)
        print(f"{state}  {printable(job.id)}, {progress(job, queue.now)}\n")
        for name, value in job.fields:
            print(f"{printable(name)}  " + "\n  ".join(value_lines(value)))
    return 0


def _record_or_error(
    server: Client, queue: QueueGroup, id_: bytes, *, as_json: bool
) -> Job:
    """Return the history's record of a job that has left its queue.

    Without a record, print the job's result if there is one, but still raise
    FatalError: scripts poll for that exit status.
    """
    found = _stored_result(server, queue.keys, id_)
    notes = ["Its state is unknown."] if found.state == "unknown" else []

    # The history records only successes. If the result is anything else, a record would
    # belong to an earlier job with the same ID.
    if found.state == SUCCEEDED or not found.result:
        if job := only_job(server, find_record(queue.keys, queue.group, id_), id_):
            return job
        notes.append(history_note(server.run(read_history(queue))))

    if found.result:
        _print_result(found, id_, as_json=as_json)
    raise missing_job(
        server, queue, id_, *filter(None, notes), has_ended=bool(found.result)
    )


def _stored_result(server: Client, keys: Sequence[bytes], own_id: bytes) -> Located:
    try:
        return server.run(by_result(as_text(list(keys)), as_text(own_id)))
    except ReplyError:  # The user may not read results.
        return Located("")


def _print_record(job: Job, queue: QueueGroup, *, as_json: bool) -> None:
    if as_json:
        print(json_line(job, steps=Steps(parent=job.parent)))
        return
    terminal, target = Terminal(), printable(job.key + b" " + queue.group)
    print(f"{terminal.paint('Succeeded', BOLD)}  {printable(job.id)} of {target}")
    for text in (content(job.fields), record_summary(job, queue.now)):
        print(*terminal.paragraph(text), sep="\n")
    print("", *field_lines(terminal, record_fields(job, queue.now)), sep="\n")

    for line in parent_lines(terminal, job.parent):
        print(line)
    if job.field(b"steps"):
        print("", children_hint(job.own_id), sep="\n")


def _print_result(found: Located, id_: bytes, *, as_json: bool) -> None:
    key, record = as_bytes([found.stream, found.result])
    if as_json:
        lines = [json_line({"state": found.state, "key": key, "result": record})]
    else:
        state = Terminal().paint(found.state.capitalize(), BOLD)
        lines = [f"{state}  {printable(id_)} of {printable(key)}"]
        kind, text = Result(key, value=record).content()
        if found.state != "cancelled":
            lines += [reason_text(text)] if kind == "error" else value_lines(text)
    # Flush, so that the result comes before the error, also in a pipe.
    print(*lines, sep="\n", flush=True)
