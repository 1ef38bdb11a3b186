"""Detects the conditions that a member warns its operator of, such as a full store or a wrong wall clock.

These modules only observe. They import neither `_runtime` nor `_machines`.
"""
