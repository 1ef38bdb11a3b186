"""The internals of a running engine: calls, threads, warnings and shutdown."""
