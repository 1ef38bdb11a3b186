"""Runs state machines that are written in Python: applying commands, reads, snapshots, rollbacks and changes of code.

It also validates the state machines that an engine is given. It builds on `_runtime`.
"""
