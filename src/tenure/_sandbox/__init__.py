"""The in-memory store that replaces the real one in tests. `tenure.testing` exports its public names."""
