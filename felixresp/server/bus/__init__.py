"""The links between the owners of shards, for pub/sub and for users."""
