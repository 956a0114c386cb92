"""What a handler may touch, and what it may answer besides a reply."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Protocol, TypeVar, final

from felixresp.commands.ports import PortKind
from felixresp.config import Settings
from felixresp.engine.changes import Deleted
from felixresp.engine.errors import NotResident
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.protocol.reply import NIL_ARRAY, Reply

if TYPE_CHECKING:
    from felixresp.commands.args import Args
    from felixresp.commands.channels import Channels, Subscriptions
    from felixresp.commands.command import Command
    from felixresp.commands.operations.statistics import Statistics
    from felixresp.commands.tracking import Tracker, Tracking
    from felixresp.commands.users.user import User
    from felixresp.commands.users.users import Users
    from felixresp.engine.groups.handouts import Attachment


_T = TypeVar("_T")
_Id = TypeVar("_Id")  # It is an ID, or a receipt.
_BATCH_IDS = 100
_CLOCKS_AGREE_MS = 10  # They are read one after the other, and one may be slewed.


class Client:
    """The connection as handlers see and change it (server.connection has more)."""

    def __init__(self, id_: int, user: User, now_ms: int) -> None:
        self.id = id_
        self.db = 0
        self.resp = 2
        self.user = user  # A client that has to sign in is users.guest until then.
        self.name = self.lib_name = self.lib_version = b""
        self.no_evict = self.no_touch = False
        self.address = self.local_address = b"?:0"
        self.port_kind = PortKind.PLAIN
        self.relayed = ""  # The ID of the server that passes it on to this one.
        self.redirected = False  # Where its keys are, it is told to go there itself.
        self.reads_anywhere = False  # READONLY: but reads are answered here too.
        self.created_ms = self.active_ms = now_ms
        self.queued: list[Queued] | None = None  # It is None outside MULTI.
        self.queued_bytes = 0
        self.queue_failed = False
        # Each database and key that is watched has the version that WATCH saw.
        self.watched: dict[tuple[int, bytes], int] = {}
        self.blocked = False  # Parking blocks it, and so does CLIENT PAUSE.
        # So many replies are not sent; with -1 none is, until REPLY ON or RESET.
        self.replies_to_skip = 0
        self.subscriptions: Subscriptions | None = None  # It is never an empty one.
        self.tracking: Tracking | None = None  # It is set while it keeps a cache.
        self.slow_path = False  # What it does with keys is noted, or must not be.
        self.attachment: Attachment | None = None  # It was this member last.

    def choose_path(self) -> None:
        """Call it when one of these has changed: the fast paths ignore all three."""
        self.slow_path = (
            self.no_touch
            or self.tracking is not None
            or self.port_kind is PortKind.SENTINEL
        )


@final
class StoreSpace:
    """Whether the store takes more data. All contexts have the server's."""

    def __init__(self) -> None:
        self.full = False  # Space runs out: commands that add data are refused.
        self.exhausted = False  # While it is full: every write is refused.


class Peer(Protocol):
    """Another server of the same data, and its ports; 0 is none."""

    @property
    def id(self) -> str: ...

    @property
    def host(self) -> str: ...

    @property
    def redirect_port(self) -> int: ...

    @property
    def sentinel_port(self) -> int: ...


class UsersFile(Protocol):
    """The file that ``aclfile`` names. Both raise OSError."""

    def read(self) -> bytes: ...

    def write(self, data: bytes) -> None:
        """In one piece, and durable."""
        ...


class Backups(Protocol):
    """What BACKUP does. Both raise CommandError."""

    def begin(self, client_id: int, now_ms: int) -> None:
        """A checkpoint follows, of which ``read`` gives the records."""
        ...

    def read(self, client_id: int, now_ms: int) -> bytes | None:
        """The next piece, none at the end; None while the checkpoint is made."""
        ...


class Server(Protocol):
    """What commands ask of the running server."""

    settings: Settings
    port: int  # The one for TLS, if there is any, and else the plain one.
    users: Users
    statistics: Statistics
    channels: Channels
    tracker: Tracker
    run_id: str  # It has 40 hex digits, and another one after each start.
    active_expiry: bool  # Expired keys go without being asked for.

    @property
    def saving(self) -> bool:
        """A checkpoint that a client asked for is not finished."""
        ...

    @property
    def saved_s(self) -> int:
        """Unix time of the last checkpoint, or of the start."""
        ...

    @property
    def peers(self) -> Sequence[Peer]:
        """Those that stand by."""
        ...

    def info(
        self, port_kind: PortKind
    ) -> Mapping[str, Callable[[], Mapping[str, object]]]:
        """INFO's sections, in order, each to be called for its fields."""
        ...

    def read_certificates(self, settings: Settings) -> Callable[[], None]:
        """Those that these settings name; what is returned puts them in force. Raises
        InvalidSetting."""
        ...

    def clients(self) -> Sequence[Client]: ...

    def describe(
        self, client: Client, now_ms: int, request: Sequence[bytes] = ()
    ) -> bytes:
        """Its line in CLIENT LIST, without newline. ``request`` is what the client
        has run now; it is empty for all but the one that asks."""
        ...

    def unblock(self, client_id: int, *, error: bool) -> bool:
        """End another client's blocked wait; False where it was not blocked."""
        ...

    def reset_statistics(self) -> None: ...

    @property
    def backups(self) -> Backups: ...

    @property
    def scripts(self) -> set[bytes]:
        """SHA1s of the scripts that were loaded."""
        ...

    @property
    def users_file(self) -> UsersFile: ...

    def random_bytes(self, count: int, /) -> bytes:
        """Unpredictable ones."""
        ...

    def keep_settings(self, texts: Mapping[str, str]) -> None:
        """Called before they are in force, for the next server that owns the data.
        Raises CommandError where it could not know of them."""
        ...

    def rewrite_settings(self) -> None:
        """What was set at run time goes into the settings file. Raises CommandError."""
        ...

    def load(self, missing: NotResident) -> None:
        """Read the missing nodes now: inside EXEC nothing waits."""
        ...


@final
class Retry:
    """What a request that waited still knows when it runs again."""

    __slots__ = ("deadline_ms", "frozen_ids", "waiters")

    def __init__(
        self,
        deadline_ms: int | None,
        frozen_ids: Sequence[int] | None,
        waiters: int,
    ) -> None:
        self.deadline_ms = deadline_ms  # With None or NEVER it waits for ever.
        self.frozen_ids = frozen_ids  # XREAD's $ meant these when it blocked.
        self.waiters = waiters  # So many wait on this key and group, this one too.


class Context:
    """One command's surroundings. Both clocks stand still while it runs.

    ``now_ms`` only moves forward: claims, deadlines, idle times. ``wall_ms``
    is the system clock: entry IDs, key expiry, TIME. Both are unix ms.

    It is no dataclass, as a generated __init__ is not compiled.
    """

    __slots__ = (
        "client",
        "in_multi",
        "in_script",
        "keyspace",
        "not_run",
        "now_ms",
        "retry",
        "server",
        "settings",
        "space",
        "unfinished",
        "wall_ms",
        "wall_us",
    )  # fmt: skip

    def __init__(
        self,
        keyspace: Keyspace,
        settings: Settings,
        server: Server,
        client: Client,
        space: StoreSpace,
    ) -> None:
        self.keyspace = keyspace
        self.settings = settings
        self.server = server
        self.client = client
        self.space = space
        self.now_ms = self.wall_ms = self.wall_us = 0
        self.in_multi = False  # Inside EXEC nothing may block.
        self.not_run = False  # It is set when the request is refused or queued.
        self.in_script = False  # It is set while a script's rights are checked.
        # These are set when a request runs again that waited, or that has much to do.
        self.retry: Retry | None = None
        self.unfinished: Unfinished | None = None

    @property
    def user(self) -> bytes:
        """The name of the user that the connection is."""
        return self.client.user.name

    def may_manage(self, key: bytes, group: bytes) -> bool:
        """Whether all of @manage is the user's on this group: then other users'
        claims are its business too."""
        user = self.server.users.effective_user(self.client)
        return user is not None and user.may_manage(key, group)

    def may_create(self, key: bytes, group: bytes) -> bool:
        """Whether the user could create the group by XGROUP CREATE: whoever polls one
        that is missing makes no other."""
        users = self.server.users
        user = users.effective_user(self.client)
        command = users.catalog.commands[b"xgroup"].subcommands[b"create"]
        request = (b"XGROUP", b"CREATE", key, group, b"0")
        return user is not None and user.check(command, request) is None

    def on_the_wall(self, due_ms: int) -> int:
        """What the system's clock will show when ``now_ms`` is ``due_ms``: they part
        when it is set, or the machine was suspended."""
        ahead_ms = self.wall_ms - self.now_ms
        return due_ms if abs(ahead_ms) < _CLOCKS_AGREE_MS else due_ms + ahead_ms

    def at_once(self, step: Callable[[], _T]) -> _T:
        """A step after the first change: the request cannot be run again, so
        missing nodes are read here."""
        while True:
            try:
                return step()
            except NotResident as missing:
                self.server.load(missing)

    def in_batches(
        self, verb: Callable[[Sequence[_Id]], _T], ids: Sequence[_Id]
    ) -> Sequence[_T]:
        """What the verb returns for many ids, some at a time: however many nodes hold
        them, those of one batch fit in memory together."""
        if len(ids) <= _BATCH_IDS:
            return [verb(ids)]
        before = len(self.keyspace.ledger.changes)
        batches = range(0, len(ids), _BATCH_IDS)
        done = [
            self.at_once(partial(verb, ids[at : at + _BATCH_IDS])) for at in batches
        ]
        changes = self.keyspace.ledger.changes[before:]
        for again in [change for change in changes if type(change) is Deleted][1:]:
            again.event = b""  # One command has one event.
        return done


@final
@dataclass(slots=True, init=False)  # A generated __init__ is not compiled.
class Block:
    """Park the client; dispatch the same request again when a key is touched.

    ``deadline_ms`` on the ``now_ms`` clock, None for ever. At the deadline the
    server answers ``timeout``. ``group`` is the one in whose line it waits.
    With CLAIM it is dispatched again when a claim is idle for ``min_idle_ms`` too;
    ``idle_since_ms`` is the time of the one that is idle for longest.
    """

    keys: Sequence[bytes]  # They are in the client's database.
    deadline_ms: int | None
    frozen_ids: Sequence[int] | None
    group: bytes | None
    no_ack: bool  # What it gets takes no room under a cap.
    timeout: Reply
    min_idle_ms: int | None
    idle_since_ms: int | None

    def __init__(  # noqa: PLR0913, PLR0917 - what was asked for
        self,
        keys: Sequence[bytes],
        deadline_ms: int | None,
        frozen_ids: Sequence[int] | None = None,
        group: bytes | None = None,
        no_ack: bool = False,
        timeout: Reply = NIL_ARRAY,
        min_idle_ms: int | None = None,
    ) -> None:
        self.keys = keys
        self.deadline_ms = deadline_ms
        self.frozen_ids = frozen_ids
        self.group = group
        self.no_ack = no_ack
        self.timeout = timeout
        self.min_idle_ms = min_idle_ms
        self.idle_since_ms = None


@final
class Unfinished:
    """Much is left to do: the other clients have their turn, then the same request is
    dispatched again, with this in its context, and calls ``resume``. EXEC does so at
    once."""

    __slots__ = ("resume", "took_ns")

    def __init__(self, resume: Callable[[Context], Answer | Unfinished]) -> None:
        self.resume = resume
        self.took_ns = 0  # All its turns together are one call.


class Close:
    """Close the connection after the reply (QUIT)."""


class HangUp:
    """Close the connection now; there is no reply (an HTTP request)."""


class Monitor:
    """From now on the connection is fed every command."""


class Reset:
    """RESET: it is fed no commands any more, and may have to sign in again."""


@dataclass(frozen=True, slots=True)
class Kill:
    """Close these other connections."""

    client_ids: Sequence[int]


@dataclass(frozen=True, slots=True)
class Shutdown:
    """Stop the server; there is no reply."""


@dataclass(frozen=True, slots=True)
class PauseClients:
    """Requests wait until then: all of them, or those that write."""

    until_ms: int
    everything: bool


class ResumeClients:
    """They wait no longer."""


class Checkpoint:
    """Store the state in the background."""


class Commit:
    """Every change is on disk."""


@dataclass(frozen=True, slots=True)
class TimedReply:
    """``reply`` waits for the store as any reply does, and with ``commit`` for every
    change. After the timeout ``late`` is sent in its place."""

    timeout_ms: int
    reply: Reply
    late: Reply
    commit: bool = False


class Save:
    """The state is stored."""


class Reload:
    """The state is stored, forgotten and loaded."""


@dataclass(frozen=True, slots=True)
class Sleep:
    """The whole server stands still."""

    seconds: float


@dataclass(frozen=True, slots=True)
class After:
    """The reply comes when this is done; if it fails, the error is the reply."""

    effect: Commit | TimedReply | Save | Reload | Sleep
    # A command that EXEC ran has its time extended too. It is this one, so far.
    request: Sequence[bytes] = field(default=())
    took_ns: int = field(default=0)


Effect = (
    Close
    | HangUp
    | Monitor
    | Reset
    | Kill
    | Shutdown
    | PauseClients
    | ResumeClients
    | Checkpoint
    | After
)


@final
@dataclass(frozen=True, slots=True)
class Outcome:
    """A reply, and effects applied after the command or EXEC."""

    reply: Reply
    effects: Sequence[Effect] = field(default=())


class Fallback:
    """The request has not the shape that its short way is for."""


FALLBACK = Fallback()

Answer = Reply | Block | Outcome
FastPath = Callable[[Context, list[bytes]], Answer | Fallback]
Queued = tuple["Command", list[bytes]]  # This is a request, and the command it names.
Handler = Callable[[Context, "Args"], Answer | Unfinished]


def ends(ctx: Context, victims: Sequence[Client]) -> Sequence[Close | Kill]:
    """The client that asks is answered before it is closed."""
    others = [client.id for client in victims if client.id != ctx.client.id]
    effects: list[Close | Kill] = [Kill(others)] if others else []
    if len(others) < len(victims):
        effects.append(Close())
    return effects
