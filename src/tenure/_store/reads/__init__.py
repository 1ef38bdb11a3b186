"""Compiled fast paths for reads from Python and C."""
