"""The links between the primaries of shards, for pub/sub, users and settings."""
