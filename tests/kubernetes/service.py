"""A Service: each new connection goes to one of the ready pods, and stays there."""

import random
import select
import socket
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

from tests.shards.network import SWITCH, address_of

ADDRESS = address_of(SWITCH)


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

    with ThreadingTCPServer((ADDRESS, port), Forward) as server:
        server.daemon_threads = True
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
