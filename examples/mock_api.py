"""A slow, rate-limited model API that needs no key: python mock_api.py [PORT]

It serves the examples of docs/guides/rate-limited-api.md on 127.0.0.1. Its "model"
answers with the prompt in capitals.

    POST /complete  {"prompt": "a b"}       ->  {"text": "A B"}
    POST /embed     {"texts": ["a", "bc"]}  ->  {"vectors": [[1.0], [2.0]]}
    POST /stream    {"prompt": "a b"}       ->  "A" and "B", one line at a time
"""

from __future__ import annotations

import argparse
import json
import threading
import time
from collections import deque
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT = 9000
CALLS_PER_SECOND = 3


class Api(ThreadingHTTPServer):
    """Accepts a few calls in any second."""

    request_queue_size = 128
    delay_s = 0.3  # For each word of an answer, and for a batch of vectors.

    def __init__(self, port: int, handler: type[Handler]) -> None:
        super().__init__(("127.0.0.1", port), handler)
        self._accepted_at: deque[float] = deque(maxlen=CALLS_PER_SECOND)
        self._lock = threading.Lock()

    def accepts_call(self) -> bool:
        with self._lock:
            now = time.monotonic()
            if sum(now - at < 1 for at in self._accepted_at) == CALLS_PER_SECOND:
                return False
            self._accepted_at.append(now)
            return True


class Handler(BaseHTTPRequestHandler):
    """Answers one call."""

    server: Api

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with suppress(ConnectionError):  # The caller may hang up.
            self.answer(request)

    def answer(self, request: dict) -> None:
        if not self.server.accepts_call():
            self.begin(429, {"Retry-After": "1"})
        elif self.path == "/complete":
            text = request["prompt"].upper()
            self.send_json({"text": text}, words=len(text.split()))
        elif self.path == "/embed":
            self.send_json({"vectors": [[float(len(one))] for one in request["texts"]]})
        elif self.path == "/stream":
            self.send_words(request["prompt"].upper().split())
        else:
            self.send_error(404)

    def begin(self, status: int, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def send_json(self, value: dict, words: int = 1) -> None:
        time.sleep(words * self.server.delay_s)
        self.begin(200, {"Content-Type": "application/json"})
        self.wfile.write(json.dumps(value).encode())

    def send_words(self, words: list[str]) -> None:
        self.begin(200, {"Content-Type": "text/plain; charset=utf-8"})
        for word in words:
            time.sleep(self.server.delay_s)
            self.wfile.write(f"{word}\n".encode())


def main() -> None:
    parser = argparse.ArgumentParser(description="A slow, rate-limited model API.")
    parser.add_argument("port", type=int, nargs="?", default=PORT)
    port = parser.parse_args().port
    with Api(port, Handler) as api, suppress(KeyboardInterrupt):
        print(f"listening on http://127.0.0.1:{api.server_port}", flush=True)
        api.serve_forever()


if __name__ == "__main__":
    main()
