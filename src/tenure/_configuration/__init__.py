"""Parses the store location, settings file and environment variables for `tenure.open` and the CLI."""
