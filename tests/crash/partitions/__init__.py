"""Nine test hosts under network faults. docs/internals/tests.md describes the run."""
