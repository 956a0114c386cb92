"""EVAL, SCRIPT and FUNCTION. There is no Lua: only a few well-known scripts run.

A script is recognised by the SHA1 of its source; see lock_scripts. As in Redis, EVALSHA
finds only scripts that SCRIPT LOAD or EVAL has loaded since the server started.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence

from felixresp.commands.args import Args
from felixresp.commands.command import Command
from felixresp.commands.context import Context
from felixresp.commands.error_texts import (
    BAD_FUNCTION_FLUSH,
    BAD_SCRIPT_FLUSH,
    NO_LIBRARY_NAME,
    NO_SCRIPT,
    NO_SCRIPT_RUNS,
    NUMKEYS_NEGATIVE,
    NUMKEYS_TOO_HIGH,
    SCRIPT_UNKNOWN,
    CommandError,
    bad_subcommand,
    unknown_argument,
)
from felixresp.commands.row import Row, container, keys_counted
from felixresp.commands.scripts.lock_scripts import SCRIPTS
from felixresp.commands.scripts.script_run import ScriptRun
from felixresp.protocol.reply import OK, Reply, Simple

_SHA1_BYTES = 40  # In hexadecimal digits.
_SCRIPT_HELP = (
    b"SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"EXISTS <sha1> [<sha1> ...]",
    b"    Return information about the existence of the scripts in the script cache.",
    b"FLUSH [ASYNC|SYNC]",
    b"    Flush the script cache.",
    b"KILL",
    b"    Kill the currently executing script: there is never one.",
    b"LOAD <script>",
    b"    Load a script into the scripts cache without executing it.",
    b"HELP",
    b"    Print this help.",
)
_FUNCTION_HELP = (
    b"FUNCTION <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    b"FLUSH [ASYNC|SYNC]",
    b"    Delete all the libraries.",
    b"LIST [LIBRARYNAME PATTERN] [WITHCODE]",
    b"    Return general information on all the libraries: there are none.",
    b"HELP",
    b"    Print this help.",
)


class Scripting:
    """The EVAL handlers. They hold the command table, because scripts call commands."""

    def __init__(self, commands: Mapping[bytes, Command]) -> None:
        self._commands = commands

    def eval_(self, ctx: Context, args: Args) -> Reply:
        return self._eval(ctx, args, read_only=False)

    def eval_ro(self, ctx: Context, args: Args) -> Reply:
        return self._eval(ctx, args, read_only=True)

    def evalsha(self, ctx: Context, args: Args) -> Reply:
        return self._evalsha(ctx, args, read_only=False)

    def evalsha_ro(self, ctx: Context, args: Args) -> Reply:
        return self._evalsha(ctx, args, read_only=True)

    def _eval(self, ctx: Context, args: Args, *, read_only: bool) -> Reply:
        text = args.bytes()
        keys_count = _keys_count(args)
        return self._run(ctx, _load(ctx, text), args, keys_count, read_only=read_only)

    def _evalsha(self, ctx: Context, args: Args, *, read_only: bool) -> Reply:
        sha1 = args.bytes().lower()
        if len(sha1) != _SHA1_BYTES:
            raise CommandError(NO_SCRIPT)
        keys_count = _keys_count(args)
        if sha1 not in ctx.server.scripts:
            raise CommandError(NO_SCRIPT)
        return self._run(ctx, sha1, args, keys_count, read_only=read_only)

    def _run(
        self,
        ctx: Context,
        sha1: bytes,
        args: Args,
        keys_count: int,
        *,
        read_only: bool,
    ) -> Reply:
        rest = args.rest()
        keys, arguments = rest[:keys_count], rest[keys_count:]
        run = ScriptRun(ctx, self._commands, sha1, keys, arguments, read_only=read_only)
        return SCRIPTS[sha1](run)


def load(ctx: Context, args: Args) -> Reply:
    return _load(ctx, args.bytes())


def exists(ctx: Context, args: Args) -> Reply:
    return [int(sha1.lower() in ctx.server.scripts) for sha1 in args.rest()]


def flush(ctx: Context, args: Args) -> Reply:
    if not _is_flush_option(args):
        raise CommandError(BAD_SCRIPT_FLUSH)
    ctx.server.scripts.clear()
    return OK


def kill(_ctx: Context, _args: Args) -> Reply:
    raise CommandError(NO_SCRIPT_RUNS)


def script_help(_ctx: Context, _args: Args) -> Reply:
    return [Simple(line) for line in _SCRIPT_HELP]


def function_flush(_ctx: Context, args: Args) -> Reply:
    if args.remaining() > 1:
        raise bad_subcommand(b"function", args.argv[1])  # noqa: EM101
    if not _is_flush_option(args):
        raise CommandError(BAD_FUNCTION_FLUSH)
    return OK


def function_list(_ctx: Context, args: Args) -> Reply:
    seen = set()
    while args:
        option, arg = args.peek().upper(), args.bytes()
        if option in seen or option not in (b"LIBRARYNAME", b"WITHCODE"):
            raise unknown_argument(arg)
        seen.add(option)
        if option == b"LIBRARYNAME":
            if not args:
                raise CommandError(NO_LIBRARY_NAME)
            args.bytes()
    return []


def function_help(_ctx: Context, _args: Args) -> Reply:
    return [Simple(line) for line in _FUNCTION_HELP]


def _load(ctx: Context, text: bytes) -> bytes:
    """Add a script to the cache for EVALSHA, and return its SHA1."""
    sha1 = hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()
    if sha1 not in SCRIPTS:
        raise CommandError(SCRIPT_UNKNOWN)
    ctx.server.scripts.add(sha1)
    return sha1


def _keys_count(args: Args) -> int:
    count = args.int()
    if count > args.remaining():
        raise CommandError(NUMKEYS_TOO_HIGH)
    if count < 0:
        raise CommandError(NUMKEYS_NEGATIVE)
    return count


def _is_flush_option(args: Args) -> bool:
    """Whether the rest is empty, SYNC or ASYNC, which are all equivalent here."""
    rest = [arg.upper() for arg in args.rest()]
    return rest in ([], [b"SYNC"], [b"ASYNC"])


def rows(handlers: Scripting) -> Sequence[Row]:
    return (
        Row("EVAL script numkeys [key [key ...]] [arg [arg ...]]",
            handlers.eval_, -3,
            "noscript stale skip_monitor no_mandatory_keys @scripting",
            keys_counted(2, "RW access update"),
            "scripting", "2.6.0", "Depends on the script",
            "Runs a script: one of redis-py's Lock.",
            note="We cannot tell how the keys will be used so we assume the worst, RW"
            " and UPDATE"),
        Row("EVALSHA sha1 numkeys [key [key ...]] [arg [arg ...]]",
            handlers.evalsha, -3,
            "noscript stale skip_monitor no_mandatory_keys @scripting",
            keys_counted(2, "RW access update"),
            "scripting", "2.6.0", "Depends on the script",
            "Runs a script that was loaded."),
        Row("EVALSHA_RO sha1 numkeys [key [key ...]] [arg [arg ...]]",
            handlers.evalsha_ro, -3,
            "readonly noscript stale skip_monitor no_mandatory_keys @scripting",
            keys_counted(2, "RO access"),
            "scripting", "7.0.0", "Depends on the script",
            "Runs a script that was loaded, without its writes."),
        Row("EVAL_RO script numkeys [key [key ...]] [arg [arg ...]]",
            handlers.eval_ro, -3,
            "readonly noscript stale skip_monitor no_mandatory_keys @scripting",
            keys_counted(2, "RO access"),
            "scripting", "7.0.0", "Depends on the script",
            "Runs a script, without its writes.",
            note="We cannot tell how the keys will be used so we assume the worst, RO"
            " and ACCESS"),
    )  # fmt: skip


ROWS = (
    container("FUNCTION", "scripting", "7.0.0",
              "Commands on function libraries; there are none."),
    Row("FUNCTION|FLUSH [ASYNC | SYNC]",
        function_flush, -2, "write noscript @scripting", None,
        "scripting", "7.0.0", "O(1)", "Deletes all function libraries.",
        tips="request_policy:all_shards response_policy:all_succeeded"),
    Row("FUNCTION|HELP",
        function_help, 2, "loading stale @scripting", None,
        "scripting", "7.0.0", "O(1)", "What FUNCTION can do."),
    Row("FUNCTION|LIST [LIBRARYNAME library-name-pattern] [WITHCODE]",
        function_list, -2, "noscript @scripting", None,
        "scripting", "7.0.0", "O(1)", "The function libraries: none.",
        tips="nondeterministic_output_order"),
    container("SCRIPT", "scripting", "2.6.0", "Commands on scripts."),
    Row("SCRIPT|EXISTS sha1 [sha1 ...]",
        exists, -3, "noscript @scripting", None,
        "scripting", "2.6.0", "O(N) where N is the number of scripts",
        "Whether scripts are loaded.",
        tips="request_policy:all_shards response_policy:agg_logical_and"),
    Row("SCRIPT|FLUSH [ASYNC | SYNC]",
        flush, -2, "noscript @scripting", None,
        "scripting", "2.6.0", "O(1)", "Forgets the loaded scripts.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
    Row("SCRIPT|HELP",
        script_help, 2, "loading stale @scripting", None,
        "scripting", "5.0.0", "O(1)", "What SCRIPT can do."),
    Row("SCRIPT|KILL",
        kill, 2, "noscript allow_busy @scripting", None,
        "scripting", "2.6.0", "O(1)", "Ends the script that runs: there is never one.",
        tips="request_policy:all_shards response_policy:one_succeeded"),
    Row("SCRIPT|LOAD script",
        load, 3, "noscript stale @scripting", None,
        "scripting", "2.6.0", "O(N) where N is the length of the script",
        "Loads a script for EVALSHA.",
        tips="request_policy:all_nodes response_policy:all_succeeded"),
)  # fmt: skip
