"""Frames end at the same places, however a shard's output is cut."""

from __future__ import annotations

from itertools import accumulate

import pytest

from felixresp.protocol.router_link import DISMISSED, Report
from felixresp.router.frames import Frames

FRAMES = [
    b"+OK\r\n",
    b"-ERR a * and a $\r\n",
    b":-12\r\n",
    b"$-1\r\n",
    b"*-1\r\n",
    b"*0\r\n",
    b"$0\r\n\r\n",
    b"$12\r\n*1\r\n$2\r\n\0\r\n\n\r\n",
    b"*2\r\n*2\r\n$3\r\n1-1\r\n*0\r\n_\r\n",
    b"%2\r\n+a\r\n,1.5\r\n#t\r\n~1\r\n(123\r\n",
    b">2\r\n$1\r\nx\r\n=6\r\ntxt:\r\n\r\n",
    b"|1\r\n+key\r\n:1\r\n*1\r\n!2\r\nno\r\n",
    Report().encode(),
    DISMISSED,
]


@pytest.mark.parametrize("size", [1, 2, 3, 5, 7, 1000])
def test_frames_end_where_they_end(size):
    stream, frames = b"".join(FRAMES), Frames()
    found, offset, data = [], 0, b""

    for start in range(0, len(stream), size):
        data, at = data + stream[start : start + size], 0
        while at < len(data):
            at = frames.scan(data, at)
            if frames.missing:
                break
            found.append((frames.kind, offset + at))
        data, offset = data[at:], offset + at

    ends = accumulate(map(len, FRAMES))
    assert found == [(frame[0], end) for frame, end in zip(FRAMES, ends, strict=True)]
