"""What operators use: the dashboard, and all that it shares with ``cli``."""
