"""The test hosts, by the last byte of their addresses, and what is the same on all."""

DATABASES = 11, 12, 13
NODES = 21, 22, 23
CLIENTS = 31  # The clients, and the producer of tasks.
WORKERS = 32, 33
APPLICATIONS = CLIENTS, *WORKERS
HOSTS = *DATABASES, *NODES, *APPLICATIONS

# Each host has a network of its own, so any port is free.
PORT, POSTGRESQL_PORT = 24379, 24432
PASSWORD = "SECRET"
NAME = "queue.example"  # It has the addresses of all nodes.


def without(host: int, hosts: tuple[int, ...]) -> list[int]:
    return [other for other in hosts if other != host]
