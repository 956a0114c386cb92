"""The command table: it gathers the rows of the handlers' files."""

from __future__ import annotations

from felixresp.commands.clients import caching, clients, pubsub, transactions
from felixresp.commands.collections import (
    field_expiry,
    hashes,
    list_pops,
    list_search,
    lists,
    sets,
    sort,
)
from felixresp.commands.collections.sorted_sets import algebra, members, pops, ranges
from felixresp.commands.command import Command, table_of
from felixresp.commands.groups import (
    pending,
    xgroup,
    xgroup_reports,
    xpoll,
)
from felixresp.commands.groups.dlq import xdlq
from felixresp.commands.groups.keys import listing as key_listing
from felixresp.commands.groups.keys import rules as key_rules
from felixresp.commands.groups.xjob import command as xjob
from felixresp.commands.groups.xjob import finish as xjob_finish
from felixresp.commands.keys import (
    bitfields,
    bits,
    comparisons,
    generic,
    hyperloglog,
    increx,
    lcs,
    strings,
)
from felixresp.commands.operations import (
    admin,
    cluster,
    introspection,
    latency,
    memory,
    settings,
    slowlog,
)
from felixresp.commands.reports import xcron, xfind, xtasks, xworkers
from felixresp.commands.reports.xdoctor import command as xdoctor
from felixresp.commands.reports.xoverview import command as xoverview
from felixresp.commands.scripts import functions, scripts
from felixresp.commands.streams import (
    configuration,
    entries,
    idempotence,
    reading,
    scheduling,
    xackadd,
    xaddonce,
    xinfo,
)
from felixresp.commands.users import acl

COMMANDS: dict[bytes, Command] = {}

_ROWS = (
    *lists.ROWS,
    *list_pops.ROWS,
    *list_search.ROWS,
    *acl.ROWS,
    *admin.ROWS,
    *algebra.ROWS,
    *bitfields.ROWS,
    *bits.ROWS,
    *caching.ROWS,
    *clients.ROWS,
    *cluster.ROWS,
    *comparisons.ROWS,
    *entries.ROWS,
    *field_expiry.ROWS,
    *generic.ROWS,
    *hashes.ROWS,
    *hyperloglog.ROWS,
    *idempotence.ROWS,
    *scheduling.ROWS,
    *configuration.ROWS,
    *xackadd.ROWS,
    *xaddonce.ROWS,
    *increx.ROWS,
    *latency.ROWS,
    *lcs.ROWS,
    *members.ROWS,
    *memory.ROWS,
    *pending.ROWS,
    *pops.ROWS,
    *pubsub.ROWS,
    *ranges.ROWS,
    *reading.ROWS,
    *functions.ROWS,
    *scripts.ROWS,
    *sets.ROWS,
    *sort.ROWS,
    *settings.ROWS,
    *slowlog.ROWS,
    *strings.ROWS,
    *transactions.ROWS,
    *xcron.ROWS,
    *xdlq.ROWS,
    *xdoctor.ROWS,
    *xfind.ROWS,
    *xgroup.ROWS,
    *key_listing.ROWS,
    *key_rules.ROWS,
    *xgroup_reports.ROWS,
    *xinfo.ROWS,
    *xjob.ROWS,
    *xjob_finish.ROWS,
    *xoverview.ROWS,
    *xpoll.ROWS,
    *xtasks.ROWS,
    *xworkers.ROWS,
    # COMMAND and its subcommands read the table itself.
    *introspection.rows(introspection.Introspection(COMMANDS)),
)

COMMANDS.update(table_of(_ROWS))
