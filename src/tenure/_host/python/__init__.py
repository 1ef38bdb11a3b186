"""The classes through which Python drives a host."""
