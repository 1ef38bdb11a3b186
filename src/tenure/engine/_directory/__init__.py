"""Reads and writes the data directory files that are managed from Python, and converts older formats."""
