"""Decide where each of a client's requests goes, and follow its transaction.

The router interprets no command that changes a connection. It sends the command to one
shard, and reads the outcome in that link's report.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from felixresp.client.shards import FAIL_FAST, LIST_SHARDS
from felixresp.commands.error_texts import CROSS_SLOT
from felixresp.commands.sharding import spread
from felixresp.protocol.probe import PROBE_TEXT
from felixresp.protocol.router_link import DISCARD, ELSEWHERE, REFUSE, RESUME
from felixresp.router.fanout import fail_fast
from felixresp.router.fanout.asking import first_error
from felixresp.router.fanout.plans import plan, probe
from felixresp.router.link import Link
from felixresp.router.operation import FAILS_FAST, Operation
from felixresp.router.routes import (
    NO_SLOT,
    SEVERAL_SLOTS,
    SUBSCRIPTIONS,
    Route,
    find_route,
)
from felixresp.router.running import Running
from felixresp.router.scripts import SentScripts
from felixresp.shard_map import DATABASE_SLOTS

if TYPE_CHECKING:
    from felixresp.router.client import Client

# The memory that a buffered argument takes beyond its bytes.
_ARGUMENT_BYTES: Final = 56
_REPEATABLE_MAX: Final = 16
_PROBES: Final = frozenset((PROBE_TEXT, FAIL_FAST, LIST_SHARDS))


class Routing:
    """Routes one client's requests. A method that takes a request returns False if the
    request has to wait, and is called with it again later."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._db = 0
        self._regular = False  # Authenticated, and each request has one reply or none.
        self._replies_on = True  # False after CLIENT REPLY OFF.
        self._auth_rechecked = False  # A fresh report was asked for, before a NOAUTH.
        self._scripts = SentScripts()
        self._unsubscribing: list[int] = []  # Shards that SUNSUBSCRIBE is yet to reach.
        # The shard that took over PUBLISH when the database's was down; -1 for none.
        self._publish_shard = -1
        # The link of the last subscription, until a request may change the session.
        self.subscribing: Link | None = None

        # A transaction lasts from WATCH or MULTI until its end, on one link.
        self.transaction: Link | None = None
        self._in_multi = False
        self._slot = NO_SLOT  # The slot of the transaction's keys.
        # A queued command changes the connection's state.
        self._exec_needs_report = False
        self._began_keyless = False  # No key was known when the last MULTI was sent.
        # The requests queued before the first key. They are sent again if that key lies
        # on another shard.
        self._keyless: list[list[bytes]] = []
        self._keyless_bytes = 0

    def refresh(self) -> None:
        """Update the routing state from the client's session."""
        session = self._client.session
        self._db, self._replies_on = session.db, session.replies_to_skip >= 0
        self._regular = (
            self._client.authenticated
            and session.replies_to_skip <= 0
            and self._streaming_link() is None
        )

    def follow(self, link: Link) -> None:
        """Update the routing state from a link's new report."""
        client, report = self._client, link.report
        self.refresh()
        if report.in_multi or report.watches:
            self.transaction, self._in_multi = link, report.in_multi
        elif self.transaction is link:
            self._end_transaction()

        # A database other than 0 lies on one shard. Once that is reached, drop the
        # links that only served to set up the session.
        if self._db and link.shard == self._shard_of(NO_SLOT):
            for other in list(client.links.values()):
                if not (other is link or other.used):
                    client.drop(other)

    def dispatch(self, request: list[bytes]) -> bool:
        """Route and send one request."""
        route = find_route(request)
        # The fast path.
        if route is not None and route.ordinary and self._regular:
            if self._in_multi:
                return self._route_in_multi(route, request)
            slot = self._slot_of(route, request)
            if slot >= 0 and not (route.anywhere or route.movable):
                shard = self._client.router.slot_ids[slot]
                return self._send(shard, route, request, False)

        # A PING with one of our special texts is addressed to the router.
        if route is not None and route.name == b"ping" and self._is_probe(request):
            running = Running(self._client)
            if request[-1] == PROBE_TEXT:
                return self._client.start(running, probe(running, request))
            if request[-1] == FAIL_FAST:
                self._client.notes[FAILS_FAST] = True
            elif self._client.authenticated:
                return self._client.start(running, fail_fast.list_shards(running))

        return self._dispatch_other(route, request)

    def _is_probe(self, request: list[bytes]) -> bool:
        if request[-1] not in _PROBES or self._client.router.single_shard:
            return False
        return not self._in_multi and self._streaming_link() is None

    def _is_db_spread(self) -> bool:
        """Whether the client's database is spread over several shards."""
        return not (self._db or self._client.router.single_shard)

    def _slot_of(self, route: Route, request: list[bytes]) -> int:
        if self._client.router.single_shard:
            return 0
        # A database other than 0 has one slot. Shard channels belong to no database and
        # keep their own slots, except within MULTI: then the database's shard gets the
        # messages, and passes them on.
        if self._db and (self._in_multi or not route.by_channel):
            return DATABASE_SLOTS[self._db]
        return route.slot(request)

    def _shard_of(self, slot: int) -> int:
        """The slot's shard; without a slot, that of the database."""
        slot_ids = self._client.router.slot_ids
        return slot_ids[slot if slot >= 0 else DATABASE_SLOTS[self._db]]

    def _send(
        self, shard: int, route: Route | None, request: list[bytes], reported: bool
    ) -> bool:
        """Queue the request on the shard's link. With ``reported``, ask for a report
        after it. This runs for nearly every request."""
        client = self._client
        may_be_held = route is not None and route.is_held_at_stop and not self._in_multi
        if may_be_held and not client.router.admit_pop():
            return False

        link = client.switch_to(shard)
        if link is None:
            return False

        if route is not None and route.evaluates and self._is_db_spread():
            request = self._scripts.adapt(request, shard, queued=self._in_multi)
        if route is not None and route.movable and self._replies_on:
            self._expect_answer(link, route, request)
        else:
            link.repeatable = None
        link.put(request)

        # Note how the end of the request will be recognised: by a report or by a reply.
        pops = route is not None and route.pops
        if reported or not self._regular or (pops and not self._replies_on):
            link.ask_for_report()
            self._note_subscribing(link, route)
        elif self._replies_on:
            link.replies_due += 1
        else:
            link.unreported = True

        if route is not None:
            if not (route.anywhere or route.repeatable):
                link.used = True
            if (route.pops or route.has_block) and not self._in_multi:
                link.may_block = link.may_block or route.may_block(request)
        if pops:
            client.popping = link
        return True

    def _note_subscribing(self, link: Link, route: Route | None) -> None:
        name = b"" if route is None else route.name
        if name != b"ping":
            self.subscribing = link if name in SUBSCRIPTIONS else None

    def keep_subscribing(self, link: Link, request: list[bytes]) -> bool:
        """Send a subscription or a PING without waiting for the previous report, which
        cannot change where it goes. Return False for any other request."""
        route = find_route(request)
        if route is None or self._in_multi:
            return False

        if route.name == b"ping":
            others = [each for each in self._client.links.values() if each is not link]
            if self._is_probe(request) or any(each.subscribes for each in others):
                return False
        elif route.name not in SUBSCRIPTIONS:
            return False

        link.put_unawaited(request)
        return True

    def _expect_answer(self, link: Link, route: Route, request: list[bytes]) -> None:
        """Watch for the shard's answer. Remember the request if another shard could
        answer it, in case this one is late."""
        if self._client.router.single_shard:
            return

        earlier = link.repeatable if link.busy else []
        if (
            earlier is not None
            and len(earlier) < _REPEATABLE_MAX
            and route.repeatable
            and not self._client.session.replies_to_skip
            and self._streaming_link() is None
            and not self._in_multi
            and (route.name != b"multi" or self._began_keyless)
        ):
            link.repeatable = [*earlier, request]
        else:
            link.repeatable = None

        link.expect_answer()

    def leave_late_shard(self) -> None:
        """If the active shard is late, route the requests under way again, provided
        that they need no particular shard."""
        client, link = self._client, self._client.active
        if link is None or link.repeatable is None or client.mid_frame_link is not None:
            return
        if link.shard in client.router.health.late and self._can_reroute(link):
            client.requests += link.withdraw_repeatable()[::-1]
            if self._in_multi:
                link.send_control(DISCARD)
                link.flush()
                self._end_transaction()

    def _can_reroute(self, link: Link) -> bool:
        """Whether the first of the link's repeatable requests would go elsewhere."""
        assert link.repeatable
        client, route = self._client, find_route(link.repeatable[0])
        assert route is not None
        at_once = route.anywhere or route.name == b"select"
        if not (at_once or client.router.health.is_down(link.shard)):
            return False
        return client.current_shard() != link.shard

    def _refuse(self, text: bytes) -> bool:
        """Refuse the request. A shard sends the error, so that it keeps its place among
        the replies."""
        request = [self._client.router.mark, REFUSE, text]
        if self._in_multi:
            return self._send_in_multi(None, request)
        return self._send(self._client.current_shard(), None, request, False)

    def _dispatch_other(self, route: Route | None, request: list[bytes]) -> bool:
        if route is None:
            return self._send_invalid(request)
        if not (self._client.authenticated or route.command.no_auth):
            return self._send_as_guest(request)

        name = route.name
        if name == b"reset":
            return self._reset(route, request)

        streaming = self._streaming_link()
        if streaming and streaming.subscribes and not name.endswith(b"subscribe"):
            # The shard that has the RESP2 subscriber refuses all but PING and QUIT.
            return self._send(streaming.shard, route, request, True)

        if name in (b"exec", b"discard") or (name == b"unwatch" and not self._in_multi):
            return self._send_transaction_end(route, request)
        return (
            self._route_in_multi(route, request)
            if self._in_multi
            else self._dispatch_outside_multi(route, request)
        )

    def _send_invalid(self, request: list[bytes]) -> bool:
        if request[0].lower() == b"exec" and self.transaction is not None:
            return self._send(self.transaction.shard, None, request, True)
        if self._in_multi:
            return self._send_in_multi(None, request)
        return self._send(self._client.current_shard(), None, request, False)

    def _dispatch_outside_multi(self, route: Route, request: list[bytes]) -> bool:
        client, name = self._client, route.name
        if route.anywhere:
            client.quits = name == b"quit"
            return self._send(client.current_shard(), route, request, route.reported)
        if name == b"multi":
            return self._begin_multi(route, request)
        if name == b"script|flush":
            self._scripts = SentScripts()
        if name == b"watch":
            return self._watch(route, request)

        if refusal := self._refusal(route, request):
            return self._refuse(refusal)
        return self._dispatch_by_slot(route, request)

    def _dispatch_by_slot(self, route: Route, request: list[bytes]) -> bool:
        client, name = self._client, route.name
        if name == b"select":
            shard = self._shard_of(DATABASE_SLOTS[spread.selected(self._db, request)])
            if shard in client.router.health.late:
                shard = client.current_shard()
            return self._send(shard, route, request, True)

        slot = self._slot_of(route, request)
        if route.by_channel and route.reported:
            return self._subscribe_by_slot(route, request, slot)

        if (route.planned or slot == SEVERAL_SLOTS) and not client.router.single_shard:
            running = Running(client)
            operation = plan(running, route.command, request)
            if operation is not None:
                return client.start(running, operation)

        if slot == SEVERAL_SLOTS:
            return self._refuse(CROSS_SLOT)
        shard = self._any_shard(route) if route.movable else self._shard_of(slot)
        return self._send(shard, route, request, route.reported)

    def _any_shard(self, route: Route) -> int:
        """Choose a shard for a command that needs no particular one: the database's
        shard, unless that is down."""
        client, shard = self._client, self._shard_of(NO_SLOT)
        if route.name in SUBSCRIPTIONS:  # SELECT does not move subscriptions.
            for link in client.links.values():
                if link.report.subscribes:
                    return link.shard

        # Once PUBLISH has moved to another shard it stays there, so that the client's
        # messages stay in order.
        publishes = route.name == b"publish"
        if publishes and self._publish_shard >= 0:
            shard = self._publish_shard
        if client.router.health.is_down(shard):
            shard = client.current_shard()
            if publishes:
                self._publish_shard = shard
        return shard

    def _refusal(self, route: Route, request: list[bytes]) -> bytes:
        client = self._client
        if route.ordinary or client.router.single_shard:
            return b""
        links = client.links.values()
        return spread.refusal(
            self._db,
            route.name,
            request,
            in_multi=self._in_multi,
            tracks=any(link.report.tracks for link in links),
            monitors=any(link.report.monitors for link in links),
        )

    def _streaming_link(self) -> Link | None:
        """The link of a MONITOR or a RESP2 subscription, if there is one. Its messages
        look like replies, so replies cannot be counted."""
        client = self._client
        for link in client.links.values():
            if link.report.monitors or (link.subscribes and client.session.resp == 2):
                return link
        return None

    def _send_as_guest(self, request: list[bytes]) -> bool:
        """Send an unauthenticated client's request to any shard, which will refuse it.

        First ask for a fresh report: if the default user no longer has a password, the
        request must be routed like any other.
        """
        client = self._client
        if self._auth_rechecked:
            is_sent = self._send(client.current_shard(), None, request, True)
            self._auth_rechecked = not is_sent
            return is_sent

        if (link := client.switch_to(client.current_shard())) is not None:
            link.ask_for_report()
            self._auth_rechecked = True
        return False

    def _reset(self, route: Route, request: list[bytes]) -> bool:
        client = self._client
        shard = client.current_shard()
        if not self._send(shard, route, request, True):
            return False

        self._end_transaction()
        for link in list(client.links.values()):
            if link.shard != shard:
                client.drop(link)
        client.notes.clear()
        return True

    def _subscribe_by_slot(self, route: Route, request: list[bytes], slot: int) -> bool:
        """Route SSUBSCRIBE or SUNSUBSCRIBE. Each channel has a reply of its own, so a
        request for several slots can be split into one for each channel."""
        client = self._client
        if slot == SEVERAL_SLOTS:
            parts = [[request[0], name] for name in request[:0:-1]]
            if self._streaming_link() is None:
                running = Running(client)
                return client.start(running, self._if_allowed(running, request, parts))
            client.requests[-1:] = parts
            return client.continue_next_turn()

        if slot >= 0:
            return self._send_with_count(self._shard_of(slot), route, request)

        # SUNSUBSCRIBE without channels goes to each shard that has any, one at a time.
        shards = self._unsubscribing
        if not shards:
            links = client.links.values()
            shards += [link.shard for link in links if link.report.subscribes_by_slot]
            shards += [] if shards else [client.current_shard()]
        if self._send_with_count(shards[-1], route, request):
            shards.pop()
        return not shards

    def _if_allowed(
        self, running: Running, request: list[bytes], parts: list[list[bytes]]
    ) -> Operation:
        """Queue the parts only if the user may use all the channels. As on one server,
        one forbidden channel refuses the whole request."""
        call = running.ask_permission(running.shards.of_key(request[1]), request)
        yield (call,)
        refusal = first_error(running, [call])
        if refusal is None:
            self._client.requests += parts
        return refusal or b""

    def _send_with_count(self, shard: int, route: Route, request: list[bytes]) -> bool:
        """Send the request, after telling the shard how many shard channels the client
        has at the others: each reply must give the total."""
        client = self._client
        link = client.switch_to(shard)
        if link is None:
            return False
        others = [each for each in client.links.values() if each is not link]
        link.send_control(
            ELSEWHERE, b"%d" % sum(o.report.shard_channels for o in others)
        )
        return self._send(shard, route, request, True)

    # --- transactions

    def _watch(self, route: Route, request: list[bytes]) -> bool:
        slot = self._slot_of(route, request)
        watching = self.transaction is not None
        if slot == SEVERAL_SLOTS or (watching and slot != self._slot):
            return self._refuse(CROSS_SLOT)
        if not self._send(self._shard_of(slot), route, request, True):
            return False
        self._slot = slot
        return True

    def _begin_multi(self, route: Route, request: list[bytes]) -> bool:
        """Send MULTI to the shard of its first key. Until that is known, the
        database's shard answers, and the transaction may still move."""
        slot = self._slot if self.transaction is not None else self._first_slot()
        # Ask for a report, since the shard may refuse MULTI. Skip that wait if the slot
        # is known and more requests follow: a client that pipelines sends the rest of
        # the transaction whatever the reply to MULTI is.
        reported = slot == NO_SLOT or len(self._client.requests) == 1
        self._began_keyless = slot == NO_SLOT

        shard = self._any_shard(route) if slot == NO_SLOT else self._shard_of(slot)
        if not self._send(shard, route, request, reported):
            return False

        self.transaction, self._in_multi = self._client.active, True
        self._slot = slot
        return True

    def _first_slot(self) -> int:
        """Look for the transaction's first key among the requests that are parsed."""
        if self._db:
            return 0 if self._client.router.single_shard else DATABASE_SLOTS[self._db]

        requests = self._client.requests
        for at in range(len(requests) - 1, -1, -1):
            route = find_route(requests[at])
            if route is not None:
                slot = self._slot_of(route, requests[at])
                if slot >= 0:
                    return slot
                if route.command.immediate and at < len(requests) - 1:
                    break
        return NO_SLOT

    def _route_in_multi(self, route: Route, request: list[bytes]) -> bool:
        """Check that a request within MULTI fits the transaction's slot, and send
        it."""
        if route.command.immediate:
            return self._send_in_multi(route, request)
        if refusal := self._refusal(route, request):
            return self._refuse(refusal)

        slot = self._slot_of(route, request)
        if slot not in (NO_SLOT, self._slot):
            if slot == SEVERAL_SLOTS or self._slot != NO_SLOT:
                return self._refuse(CROSS_SLOT)
            if not self._move_transaction(self._shard_of(slot)):
                return False
            self._slot = slot

        self._exec_needs_report = self._exec_needs_report or route.reported
        return self._send_in_multi(route, request)

    def _send_in_multi(self, route: Route | None, request: list[bytes]) -> bool:
        assert self.transaction is not None
        if not self._send(self.transaction.shard, route, request, False):
            return False
        if self._slot == NO_SLOT:
            self._keyless.append(request)
            self._keyless_bytes += sum(len(each) + _ARGUMENT_BYTES for each in request)
            settings = self._client.router.settings
            if self._keyless_bytes > settings.client_query_buffer_limit:
                self._client.close_for_input(self._keyless_bytes)
        return True

    def _move_transaction(self, shard: int) -> bool:
        """Move a MULTI that has no key yet to this shard, and queue its requests again
        there. None of them has run."""
        old = self.transaction
        assert old is not None
        if shard != old.shard:
            link = self._client.switch_to(shard)
            if link is None:
                return False

            old.send_control(DISCARD)
            old.flush()
            link.send_control(RESUME, b"%d" % len(self._keyless))
            for request in self._keyless:
                link.put(request)
            self.transaction = link

        self._keyless, self._keyless_bytes = [], 0
        return True

    def _send_transaction_end(self, route: Route, request: list[bytes]) -> bool:
        """Send EXEC, DISCARD or UNWATCH.

        EXEC ends a MULTI even if it is refused. After the others, only a report tells
        whether the transaction is over.
        """
        link = self.transaction
        if link is None:
            return self._send(self._client.current_shard(), route, request, False)

        surely_ends = self._in_multi and route.name == b"exec"
        reported = not surely_ends or self._exec_needs_report or link.report.watches
        if not self._send(link.shard, route, request, reported):
            return False
        if surely_ends:
            self._end_transaction()
        return True

    def _end_transaction(self) -> None:
        self.transaction, self._slot = None, NO_SLOT
        self._in_multi = self._exec_needs_report = False
        if self._keyless:
            self._keyless, self._keyless_bytes = [], 0
