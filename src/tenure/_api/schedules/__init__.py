"""Scheduled functions. `scheduler.py` has what `store.every` returns, and `runner.py` the task that keeps its times."""
