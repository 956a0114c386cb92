"""Copy function libraries, and the scripts of a felixresp server.

Redis cannot list its scripts. A script is named by its text's SHA1, so copying one
overwrites nothing; a library is owned and deleted as a key is.
"""

from __future__ import annotations

from collections.abc import Mapping

from felixresp.cli.copy.notes import CHANGED, Notes
from felixresp.cli.copy.stream_info import digest
from felixresp.cli.output.progress import Report
from felixresp.client.errors import ReplyError
from felixresp.tools.queries.connection import checked
from felixresp.tools.queries.endpoint import Endpoint, is_unknown, pairs


def copy_libraries(
    source: Endpoint, target: Endpoint, notes: Notes, report: Report, *, replace: bool
) -> None:
    try:
        in_source = _libraries(source)
    except ReplyError as error:
        report.omit(b"functions", f"the source does not list them: {error}")
        return

    noted = notes.libraries()
    if not (in_source or noted):
        return
    try:
        in_target = _libraries(target)
    except ReplyError as error:
        report.skip(b"functions", f"{target.name}: {error}")
        return

    # Deletions first: a function may have moved to another library.
    for name in (*(name for name in noted if name not in in_source), *in_source):
        code, existing = in_source.get(name), in_target.get(name)
        is_ours = existing is None or noted.get(name) in (b"", digest(existing))
        if code != existing and not (is_ours or replace):
            report.skip(b"library " + name, CHANGED)
            continue

        try:
            if code is None and existing is not None:
                target.ask("FUNCTION", "DELETE", name)
                report.count("libraries deleted")
            elif code is not None and code != existing:
                # Note the library first, so that the next run knows it as ours if this
                # one is interrupted.
                notes.write_library(name, b"")
                target.ask("FUNCTION", "LOAD", "REPLACE", code)
                report.count("libraries written")
            notes.write_library(name, None if code is None else digest(code))
        except ReplyError as error:
            report.skip(b"library " + name, f"the target refused it: {error}")


def _libraries(endpoint: Endpoint) -> Mapping[bytes, bytes]:
    """Return each library's code by its name. Raises ReplyError."""
    (reply,) = endpoint.ask_all([("FUNCTION", "LIST", "WITHCODE")])
    if is_unknown(reply):
        return {}
    libraries = map(pairs, checked([reply])[0])
    return {each[b"library_name"]: each[b"library_code"] for each in libraries}


def copy_scripts(source: Endpoint, target: Endpoint, report: Report) -> None:
    """Load the scripts that the target lacks. A script is only a cache, so one that is
    refused does not fail the copy."""
    after = b""
    while source.is_felixresp:
        (reply,) = source.ask_all([("SCRIPT", "LIST", after)])
        if not reply or is_unknown(reply):
            return

        try:
            texts = pairs(checked([reply])[0])
            present = target.ask("SCRIPT", "EXISTS", *texts)
        except ReplyError as error:
            report.omit(b"scripts", str(error))
            return

        missing = [sha1 for sha1, has in zip(texts, present, strict=True) if not has]
        replies = target.ask_all([("SCRIPT", "LOAD", texts[sha1]) for sha1 in missing])
        for sha1, loaded in zip(missing, replies, strict=True):
            if isinstance(loaded, ReplyError):
                report.omit(b"script " + sha1, f"the target refused it: {loaded}")
            else:
                report.count("scripts written")

        after = max(texts)
