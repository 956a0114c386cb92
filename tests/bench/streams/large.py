"""Entries of megabytes in and out, and their memory, beside the better peer."""

from __future__ import annotations

import operator
import socket
import time
from collections.abc import Iterator, Sequence

from felixresp.config import MiB
from tests.bench.harness.process import memory_mb, wait_until_quiet
from tests.bench.harness.rounds import FELIXRESP, best_peer, peer_sides, running
from tests.support.server_process import HOST, ServerProcess

_DONE = b"+PONG\r\n"  # to a PING behind the commands
_VERBS = (
    ("XADD", "XADD jobs * f"),
    ("XRANGE", "XRANGE jobs - +"),
    ("XREADGROUP", "XREADGROUP GROUP g c STREAMS jobs >"),
)


def compare(sizes: Sequence[int], total_bytes: int) -> Iterator[str]:
    """Lines to print; ``total_bytes`` go in and out in entries of each size."""
    for size in sizes:
        count = max(total_bytes // size, 1)
        yield f"{count} entries of {size / MiB:g} MiB"
        found = []
        for side in (FELIXRESP, *peer_sides()):
            with running([side]) as (server,):
                found.append(_measure(server, size, count))
        ours, *others = found
        for what, number in ours.items():
            cost = operator.neg if what.endswith("/s") else float
            peer, other = best_peer([each[what] for each in others], cost)
            both = f"{number:>8.0f} {other:>8.0f}"
            yield f"{what:<18}{both}  {number / other:.2f} of {peer}"


def _measure(server: ServerProcess, size: int, count: int) -> dict[str, float]:
    """MB a second of each verb, and the most memory that the server has had."""
    value = b"$%d\r\n%b\r\n" % (size, b"v" * size)
    found = {}
    wait_until_quiet(server)  # a new one prepares files that it will need
    with socket.create_connection((HOST, server.port)) as client:
        _send(client, [b"XGROUP CREATE jobs g 0 MKSTREAM\r\n"])
        for name, line in _VERBS:
            words = line.encode().split()
            request = b"*%d\r\n" % (len(words) + (name == "XADD"))
            request += b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
            began = time.monotonic()
            if name == "XADD":
                for _ in range(count):
                    _send(client, [request, value])
            else:
                # a poll has at most group-max-poll-bytes
                left = size * count
                while left > 0:
                    left -= _send(client, [request])
            found[f"{name}, MB/s"] = size * count / 1e6 / (time.monotonic() - began)
    found["VmHWM, MB"] = memory_mb(server)["VmHWM"]
    return found


def _send(client: socket.socket, request: Sequence[bytes]) -> int:
    """The length of the reply, which is thrown away."""
    for part in request:
        client.sendall(part)
    client.sendall(b"PING\r\n")
    buffer, length, end = bytearray(MiB), 0, b""
    while end != _DONE:
        got = client.recv_into(buffer)
        if not got:
            raise ConnectionResetError
        length += got
        end = (end + buffer[max(got - len(_DONE), 0) : got])[-len(_DONE) :]
    return length - len(_DONE)
