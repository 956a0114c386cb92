"""A Service: each new connection goes to one of the ready pods, and stays there."""

import random
import select
import socket
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

from tests.shards.network import SWITCH, address_of

ADDRESS = address_of(SWITCH)


class _Proxy(ThreadingTCPServer):
    daemon_threads = True
    # The default of 5 drops SYNs when a pod's clients reconnect, for a second each.
    request_queue_size = socket.SOMAXCONN


@contextmanager
def service(port, endpoints):
    """Enter it in the switch's namespace, which its threads inherit."""
    dice = random.Random(0)

    class Forward(BaseRequestHandler):
        def handle(self):
            if addresses := endpoints():
                target = dice.choice(addresses), port
                with suppress(OSError), socket.create_connection(target, 5) as pod:
                    _copy({self.request: pod, pod: self.request})

    with _Proxy((ADDRESS, port), Forward) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def _copy(peers):
    for sock in peers:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while readable := select.select(list(peers), [], [], 300)[0]:
        for sock in readable:
            if not (data := sock.recv(65536)):
                return
            peers[sock].sendall(data)
