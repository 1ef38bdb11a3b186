"""Diagnostics for client commands: MONITOR, SLOWLOG and the INFO counters."""
