"""The compiled fast paths of Python's and C's reads."""
