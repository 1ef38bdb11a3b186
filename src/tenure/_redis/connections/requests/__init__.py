"""Handles a client's in-flight commands: permissions, pauses, reads, operations and the reply queue."""
