"""The readiness probe of ``felixresp ping``.

Any server echoes it. A standby, which proxies all other requests, answers it itself.
A router passes it to all shards.
"""

from typing import Final

PROBE_TEXT: Final = b"felixresp-is-ready"
PROBE: Final = b"PING %b\r\n" % PROBE_TEXT
STANDING_BY: Final = b"-LOADING this server stands by for another one\r\n"
