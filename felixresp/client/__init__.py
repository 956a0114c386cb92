"""What the library and the tools share: the job format, and operations on jobs."""
