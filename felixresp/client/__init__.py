"""What the library and the tools share: URLs, replies, and operations on jobs."""
