"""What the server, the library and the tools need of the operating system."""
