"""When the task worker and the taskiq broker claim jobs beyond their free slots. Start
at ``count.py``."""
