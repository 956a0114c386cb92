"""The failures of steps. One that the task has handled is stored, and raised again in
every later run, so that all runs take the same path through the code."""
