"""Addresses and URLs, credentials, and the front ends that clients connect to."""
