"""XJOB: list a queue's jobs, and change them. Start at command.py."""
