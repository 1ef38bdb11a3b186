"""Addresses, credentials, and the front ends that clients connect to."""
