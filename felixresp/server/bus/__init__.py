"""The links between the owners of shards, for pub/sub, users and settings."""
