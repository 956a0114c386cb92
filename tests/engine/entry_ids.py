"""Entry IDs from their two parts."""


def make_id(ms, seq):
    return ms << 64 | seq
