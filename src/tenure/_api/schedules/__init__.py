"""Scheduled functions. `scheduler.py` has what `store.every` returns, and `runner.py` the task that starts the runs."""
