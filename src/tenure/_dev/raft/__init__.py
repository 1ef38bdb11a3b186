"""The Raft core as Python objects and as text, for unit tests and conformance tests."""
