"""Clients come and go while servers stall, restart and split."""
