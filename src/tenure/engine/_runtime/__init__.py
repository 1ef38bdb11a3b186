"""The runtime that every member needs: calls and their outcomes, the event thread, shutdown and reopening.

Code for state machines in Python belongs in `_machines`, which this package must not import.
"""
