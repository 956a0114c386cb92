"""Python runs this at the start of each process that records.

It keeps the machine's name and paths out of the data, and can set the clock ahead.
"""

import os
import socket
import time
import traceback


def _frame_without_folder(_summary, frame, **_):
    file = os.path.basename(frame.filename)
    return f'  File "{file}", line {frame.lineno}, in {frame.name}\n'


socket.gethostname = lambda: "host"
traceback.StackSummary.format_frame_summary = _frame_without_folder
if _AHEAD_MS := int(os.environ.get("CLOCK_AHEAD_MS", "0")):
    time.time_ns = lambda now=time.time_ns: now() + _AHEAD_MS * 1_000_000
