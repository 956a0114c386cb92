"""The server's commands: their table, their dispatch and their handlers."""
