"""Reads and writes the Python-managed files in a data directory, and converts older formats."""
