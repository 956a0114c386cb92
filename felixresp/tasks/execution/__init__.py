"""One run of a job, from its delivery to what the server is told about it.

1. ``delivery`` reads an element of XPOLL's reply.
2. ``refusals`` decides whether the task may be called at all, also of ``suspects``.
3. ``run`` calls it, with its hooks. ``current`` serves code that wraps the user's task.
4. ``endings`` turns a return value or an exception into an ``Ending``.
5. ``settlement`` is the part of that for the server, and builds its commands.

The worker and the test helper share every decision. Only steps, the count of attempts,
suspects, and the check for a cancel before hooks talk to the server during a run.
"""

from felixresp.tasks.execution.delivery import Delivery
from felixresp.tasks.execution.endings import Ending
from felixresp.tasks.execution.run import Run
from felixresp.tasks.execution.settlement import Settlement

__all__ = ["Delivery", "Ending", "Run", "Settlement"]
