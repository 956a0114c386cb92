"""Random workflows, under faults, take one path through their code.

generator.py writes a program, driver.py runs it on a server and records its history,
and oracle.py compares that with the same source, run as plain functions.
"""
