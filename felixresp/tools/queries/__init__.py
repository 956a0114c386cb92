"""What the command line and the dashboard ask the server, and what they change."""
