"""A server as primary or standby. The election is in storage/postgresql/failover.py."""
