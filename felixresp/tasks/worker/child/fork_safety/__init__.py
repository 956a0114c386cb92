"""What the forks of ``--preload`` would share, but separate processes would not.

Each rule gives a fork its own, warns, or refuses to start. The table of rules is in
docs/reference/jobs/workers.md.
"""
