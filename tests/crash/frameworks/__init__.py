"""Job frameworks, unchanged, through failovers over PostgreSQL."""
