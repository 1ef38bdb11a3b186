"""Scheduled functions. See `scheduler.py` for `Schedule`, and `runner.py` for the task that starts each run."""
