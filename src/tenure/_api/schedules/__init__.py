"""Scheduled functions. `scheduler.py` defines `Schedule`, and `runner.py` the task that starts its runs."""
