"""Text for people, which the server and the tools share."""
