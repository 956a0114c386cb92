"""A proxy that closes idle connections, as load balancers do."""

from __future__ import annotations

import select
import socket
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Event, Thread

from tests.support.server_process import HOST

IDLE_S = 3  # Well above the second between two polls or heartbeats.


class _Proxy(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = socket.SOMAXCONN

    def __init__(self, target):
        super().__init__((HOST, 0), _Forward)
        self.target = HOST, target
        self.port = self.server_address[1]
        self.closed_one = Event()


class _Forward(BaseRequestHandler):
    def handle(self):
        with suppress(OSError), socket.create_connection(self.server.target) as target:
            peers = {self.request: target, target: self.request}
            while readable := select.select(list(peers), [], [], IDLE_S)[0]:
                for sock in readable:
                    if not (data := sock.recv(65536)):
                        return
                    peers[sock].sendall(data)
            self.server.closed_one.set()


@contextmanager
def proxy_to(port):
    with _Proxy(port) as proxy:
        Thread(target=proxy.serve_forever, args=(0.05,)).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
