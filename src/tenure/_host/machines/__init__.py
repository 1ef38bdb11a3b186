"""Connects the main loop to Python state machines, which may raise or hang."""
