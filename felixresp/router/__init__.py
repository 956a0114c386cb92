"""The router: serves plain clients, and passes their requests to the shards."""
