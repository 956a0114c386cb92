"""Requests that involve several shards."""
