"""The readiness probe of ``felixresp ping``.

Any server echoes it. A standby, which proxies all other requests, answers it itself.
"""

from typing import Final

PROBE: Final = b"PING felixresp-is-ready\r\n"
STANDING_BY: Final = b"-LOADING this server stands by for another one\r\n"
