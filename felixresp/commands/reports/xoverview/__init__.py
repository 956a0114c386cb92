"""XOVERVIEW: the state of every queue. Start at command.py."""
