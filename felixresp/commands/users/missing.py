"""The commands and categories that Redis 8.12 or Valkey 9.1 has, and felixresp lacks.

An ACL file from there may deny them by name. Nobody can run them here, so such a rule
does nothing.
"""

from __future__ import annotations

import re
from typing import Final

_COMMANDS: Final = b"""
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen
    armget armset arnext arop arring arscan arseek arset
    geoadd geodist geohash geopos georadius georadius_ro georadiusbymember
    georadiusbymember_ro geosearch geosearchstore
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem
    vsetattr vsim
    saddex sexpire sexpireat sexpiretime spersist spexpire spexpireat spexpiretime spttl
    sttl
    bitrangeintarray bzmove delifeq pfdebug pfselftest zmove zmovemember
    bless clusterscan commandlog himport hotkeys migrate psync replconf restore-asking
    sync trimslots
"""
# The missing subcommands of each command. felixresp has some of these commands.
_SUBCOMMANDS: Final = {
    b"backup": b"abort cleanup help list seal status",
    b"bless": b"clear get help scan set",
    b"client": b"capa import-source",
    b"cluster": b"""
        addslots addslotsrange bumpepoch cancelslotmigrations count-failure-reports
        delslots delslotsrange failover flushslot flushslots forget getslotmigrations
        meet migrateslots migration myshardid replicate reset saveconfig
        set-config-epoch setslot slot-stats syncslots
    """,
    b"commandlog": b"get help len reset",
    b"himport": b"discard discardall help prepare set",
    b"hotkeys": b"get help reset start stop",
    b"module": b"load loadex unload",
    b"script": b"show",
}
_CATEGORIES: Final = b"array bloom cms cuckoo json search tdigest timeseries topk"
# Redis's image loads modules, whose commands begin with these prefixes.
_MODULE_COMMAND: Final = re.compile(
    rb"(bf|cf|cms|_?ft|json|search|tdigest|timeseries|topk|ts)\.[a-z_|]+"
)

MISSING_NAMES: Final = frozenset(
    (
        *_COMMANDS.split(),
        *(
            b"%b|%b" % (command, name)
            for command, names in _SUBCOMMANDS.items()
            for name in names.split()
        ),
        *(b"@" + name for name in _CATEGORIES.split()),
    )
)


def is_missing(name: bytes) -> bool:
    """Whether only Redis or Valkey has this command or category. The name is in lower
    case, such as ``sync``, ``module|load`` or ``@json``."""
    return name in MISSING_NAMES or _MODULE_COMMAND.fullmatch(name) is not None
