"""Tracks the cluster's hosts, their addresses, and the connections to them."""
