"""The supervisor of a node's shards and routers."""
