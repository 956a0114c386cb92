"""The probes of ``felixresp ping``.

The plain probe is a PING that servers echo. A standby, which proxies all other
requests, answers it itself. A router passes it to all shards.

The probe of ``--live`` and ``--ready`` is a datagram to an abstract Unix socket, which
is named after the server's address. The answer is ``+``, followed by a reason if the
server is not ready. Before that, a node may send ``-`` and what it still waits for.
"""

import os
from hashlib import sha256
from typing import Any, Final

PROBE_TEXT: Final = b"felixresp-is-ready"
PROBE: Final = b"PING %b\r\n" % PROBE_TEXT
STANDING_BY: Final = b"-LOADING this server stands by for another one\r\n"
DATAGRAM_BYTES_MAX: Final = 1024


def probe_address(address: Any) -> bytes:
    """The name of the probe socket for the server at ``address``, which is a path, or a
    numeric host and a port."""
    if isinstance(address, str):  # A path may be too long for the name.
        name = sha256(os.fsencode(os.path.realpath(address))).hexdigest()
    else:
        name = f"{address[0]}:{address[1]}"
    return f"\0felixresp {name}".encode()


def encode_answer(reason: str, *, is_live: bool) -> bytes:
    return f"{'+' if is_live else '-'}{reason}".encode()[:DATAGRAM_BYTES_MAX]


def decode_answer(answer: bytes) -> tuple[bool, str]:
    return answer.startswith(b"+"), answer[1:].decode(errors="replace")
