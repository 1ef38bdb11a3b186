"""The loop's side of state machines in Python, which may raise or hang."""
