"""Reads the manual's examples and runs them.

- pages.py finds a page's blocks, and runs those fenced as ``python`` or ``pycon``.
- sessions.py runs those fenced as ``console``, with real processes.
- shell.py runs ``felixresp`` and ``redis-cli`` commands in the test's own process.
- commands.py parses a command without running it, or pastes a script into a real shell.
"""
