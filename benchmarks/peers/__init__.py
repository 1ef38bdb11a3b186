"""Compares tenure with hashicorp/raft, cowsql's raft and a Redis that syncs every write. Run `make peers`."""
