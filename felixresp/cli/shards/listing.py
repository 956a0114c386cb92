"""``felixresp shards list``: each shard's slots, processes and figures."""

from __future__ import annotations

from argparse import Namespace
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from felixresp.argument_types import non_blank
from felixresp.cli.offline_store import STORE_FORMS
from felixresp.cli.output.json_text import json_line
from felixresp.cli.output.table import Column
from felixresp.cli.output.terminal import RED, Terminal
from felixresp.config import Settings
from felixresp.shard_map import DATABASE_SLOTS, Process, Shard
from felixresp.storage.local.damage.file_errors import require_directory
from felixresp.storage.postgresql.connection.resolver import run_with_resolver
from felixresp.storage.stores import is_url, open_map
from felixresp.storage.survey import Report, Survey, node_of
from felixresp.text.escaping import printable
from felixresp.text.formatting import number

_COLUMNS = (
    Column("SHARD"),
    Column("SLOTS", is_name=True),
    Column("DATABASES", is_name=True, drop_order=2),
    Column("PRIMARY", is_name=True),
    Column("STANDBY", is_name=True),
    Column("KEYS"),
    Column("COMMANDS/S", drop_order=1),
)


@dataclass(frozen=True, slots=True)
class Listed:
    """A shard's row. The field names are the keys of ``--json``."""

    shard: int
    first_slot: int
    last_slot: int
    databases: Sequence[int]  # The databases that lie wholly in this shard.
    store: str | None  # Set if the shard is stored in another PostgreSQL server.
    owner: str | None
    standbys: Sequence[str]
    keys: int | None
    commands_per_second: int | None
    node_names: Mapping[str, str]  # By the address of the owner or a standby.


def add_parser(commands: Any) -> None:
    text = "show the slots, primary, standby, keys and rate of each shard"
    parser = commands.add_parser("list", help=text, description=f"S{text[1:]}.")
    parser.add_argument("store", type=non_blank, help=STORE_FORMS)
    parser.add_argument("--json", action="store_true", help="print one line of JSON")
    parser.set_defaults(act=_list)


def _list(args: Namespace) -> int:
    survey, reports = run_with_resolver(_read(args.store))
    rows = [
        _describe_shard(s, survey, reports.get(s.id)) for s in sorted(survey.shards)
    ]
    warnings = list(_warnings(rows, survey, reports, shared=is_url(args.store)))

    if args.json:
        print(json_line({"shards": rows, "warnings": warnings}))
        return 0

    terminal = Terminal()
    print(*terminal.table(_COLUMNS, [_cells(row) for row in rows]), sep="\n")
    for row in rows:
        if row.store:
            print(f"shard {row.shard} is stored in {printable(row.store.encode())}")
    for warning in warnings:
        print(terminal.paint("warning:", RED), warning)
    return 0


async def _read(location: str) -> tuple[Survey, Mapping[int, Report]]:
    if not is_url(location):
        require_directory(Path(location))
    settings = Settings(**{"store" if is_url(location) else "dir": location})
    with closing(open_map(settings)) as stored:
        return await stored.survey(), await stored.read_reports()


def _describe_shard(shard: Shard, survey: Survey, report: Report | None) -> Listed:
    alive = [each for each in survey.running.get(shard.id, ()) if not each.silent]
    owner = next((_process_name(each.process) for each in alive if each.owns), None)
    names = {node: name for name, node in survey.names.items()}
    slots = range(shard.first_slot, shard.last_slot + 1)

    return Listed(
        shard.id,
        shard.first_slot,
        shard.last_slot,
        [db for db, slot in enumerate(DATABASE_SLOTS) if db and slot in slots],
        shard.place or None,
        owner,
        sorted(_process_name(each.process) for each in alive if not each.owns),
        report.keys if report else None,
        report.rate if report and owner else None,
        {
            _process_name(each.process): name
            for each in alive
            if (name := names.get(node_of(each.process, shard.id)))
        },
    )


def _process_name(process: Process) -> str:
    return f"{process.host}:{process.port}" if process.port else f"process {process.id}"


def _cells(row: Listed) -> list[str]:
    def named(address: str) -> str:
        name = row.node_names.get(address)
        return f"{address} ({printable(name.encode())})" if name else address

    figures = row.keys, row.commands_per_second
    return [
        str(row.shard),
        f"{row.first_slot}-{row.last_slot}",
        ",".join(map(str, row.databases)) or "-",
        named(row.owner or "-"),
        " ".join(map(named, row.standbys)) or "-",
        *("-" if figure is None else number(figure) for figure in figures),
    ]


def _warnings(
    rows: Sequence[Listed],
    survey: Survey,
    reports: Mapping[int, Report],
    *,
    shared: bool,
) -> Iterator[str]:
    if ids := [row.shard for row in rows if row.owner is None]:
        yield f"no server owns {_shards(ids)}"
    if shared and (
        ids := [row.shard for row in rows if row.owner and not row.standbys]
    ):
        yield f"there is no standby for {_shards(ids)}"

    for running in survey.running.values():
        for each in running:
            if not (each.process.supervised or each.silent):
                yield f"{_process_name(each.process)} runs without --shards"
    if any(survey.names.values()):
        for host, port in sorted(survey.unnamed()):
            yield (
                f"the node at {host}:{port} has no --node-name, so placement follows"
                " addresses"
            )
    for node, peer in sorted(survey.unreachable):
        yield f"the node at {node} cannot reach the one at {peer}"

    by_digest: dict[str, list[int]] = {}
    for row in rows:
        if row.owner and row.shard in reports:
            by_digest.setdefault(reports[row.shard].digest, []).append(row.shard)
    if len(by_digest) > 1:
        groups = "; ".join(map(_shards, by_digest.values()))
        yield f"users or settings differ between these: {groups}"

    if len(rows) == 1 and 0 in reports and reports[0].cross_slot_s:
        last = datetime.fromtimestamp(reports[0].cross_slot_s, UTC)
        yield (
            f"a request that would fail with several shards came at {last:%F %T} UTC;"
            " the server's log names its command"
        )


def _shards(ids: Sequence[int]) -> str:
    noun = "shards" if len(ids) > 1 else "shard"
    return f"{noun} {', '.join(map(str, ids))}"
