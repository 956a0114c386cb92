"""Keep a queue on the server as the running code declares it.

docs/guides/deploys.md has the rules, and docs/reference/job-format.md the keys.
"""
