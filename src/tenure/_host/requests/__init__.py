"""Forwards requests to the leader, and evaluates them there."""
