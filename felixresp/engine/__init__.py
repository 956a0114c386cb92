"""The server's data and the operations on it, with no I/O and no clock."""
