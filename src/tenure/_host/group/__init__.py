"""Runs one group's Raft core on this host, including timekeeping and health checks."""
