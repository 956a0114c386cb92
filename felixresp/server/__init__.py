"""A running server: connections, group commit, timers and failover."""
