"""A running script's environment: KEYS, ARGV and redis.call.

As in Redis, errors name the script and the line, so each call passes its line number in
the Lua source.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from felixresp.commands.command import Command
from felixresp.commands.context import Block, Context, Outcome, Unfinished
from felixresp.commands.error_texts import (
    SCRIPT_ARGUMENT_MISSING,
    SCRIPT_IS_READ_ONLY,
    CommandError,
    acl_failure,
    lua_failure,
    script_failure,
)
from felixresp.commands.row import Flags
from felixresp.commands.users.permission import check_permissions
from felixresp.protocol.reply import Error, Reply


class ScriptRun:
    """One run of the script with this SHA1."""

    def __init__(
        self,
        ctx: Context,
        commands: Mapping[bytes, Command],
        sha1: bytes,
        keys: Sequence[bytes],
        arguments: Sequence[bytes],
        *,
        read_only: bool,
    ) -> None:
        self._ctx = ctx
        self._commands = commands
        self._sha1 = sha1
        self._keys = keys
        self._arguments = arguments
        self._read_only = read_only

    def key(self, number: int) -> bytes | None:
        """``KEYS[number]``; None is nil."""
        return self._keys[number - 1] if number <= len(self._keys) else None

    def argument(self, number: int) -> bytes | None:
        """``ARGV[number]``; None is nil."""
        return self._arguments[number - 1] if number <= len(self._arguments) else None

    def call(self, line: int, *argv: bytes | None) -> Reply:
        """redis.call: run a command as the script's user. Raises CommandError."""
        request = [arg for arg in argv if arg is not None]
        if len(request) < len(argv):
            raise self.failure(line, SCRIPT_ARGUMENT_MISSING)
        command = self._commands[request[0]]
        self._check_permissions(line, command, request)
        if self._read_only and Flags.WRITE in command.flags:
            raise self.failure(line, SCRIPT_IS_READ_ONLY)
        answer = command.run(self._ctx, request)
        assert not isinstance(answer, Block | Unfinished | Outcome)
        if isinstance(answer, Error):
            raise self.failure(line, answer.text)
        return answer

    def failure(self, line: int, text: bytes) -> CommandError:
        return script_failure(text, self._sha1, line)

    def lua_failure(self, line: int, text: bytes) -> CommandError:
        """Build a Lua runtime error, as opposed to a command's error."""
        return script_failure(lua_failure(text, line), self._sha1, line)

    def _check_permissions(
        self, line: int, command: Command, request: Sequence[bytes]
    ) -> None:
        ctx = self._ctx
        if ctx.client.user.unrestricted:
            return
        ctx.in_script = True
        try:
            check_permissions(ctx, command, request)
        except CommandError as refusal:
            raise self.failure(line, acl_failure(refusal.text)) from None
        finally:
            ctx.in_script = False
