"""Compares tenure with hashicorp/raft, cowsql's raft and Redis (fsync on every write). Run `make peers`."""
