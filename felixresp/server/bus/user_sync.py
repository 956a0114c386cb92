"""Keep a shard's users as new as those of the other shards.

Shard 0 gives each change at the plain port a version, which is stored with the users.
Every frame on the bus names its sender's version, and the shard with the newer users
sends all of them. So a change arrives even if the router or shard 0 dies meanwhile.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from felixresp.commands.error_texts import CommandError
from felixresp.commands.users.users import BadUsersFile
from felixresp.log import log_line
from felixresp.server.bus.frames import Frame

if TYPE_CHECKING:
    from felixresp.server.server import Server

# The wait after users could not be adopted. Each try stalls the server if the store
# does not answer.
_RETRY_MS: Final = 5000


class UserSync:
    def __init__(self, server: Server, shard_id: int) -> None:
        self._id = shard_id
        self._server = server
        self._retry_ms = 0

    @property
    def version(self) -> int:
        return self._server.users.version

    def frame_for(self, their_version: int | None, messages: list[bytes]) -> Frame:
        is_behind = their_version is not None and their_version < self.version
        users = self._server.users.dump() if is_behind else b""
        wants_events = bool(self._server.channels.event_listeners)
        return Frame(self._id, wants_events, self.version, users, messages)

    def take(self, frame: Frame) -> None:
        """Adopt the frame's users if they are newer."""
        server, users, before = self._server, self._server.users, self.version
        if not frame.users or frame.users_version <= before:
            return
        if server.clock.now_ms() < self._retry_ms:
            return

        users.version = frame.users_version
        try:
            removed = users.change_all(users.parse(frame.users, b""))
        except (BadUsersFile, CommandError) as error:
            users.version = before
            self._retry_ms = server.clock.now_ms() + _RETRY_MS
            text = error.log_text if isinstance(error, BadUsersFile) else error.text
            reason = text.decode(errors="replace")
            log_line(f"a change of users is not in effect here: {reason}", "error")
            return

        for client in server.connections():
            if users.is_revoked(client, removed):
                client.dismiss()
                client.kill()
