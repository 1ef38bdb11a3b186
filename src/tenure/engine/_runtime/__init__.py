"""A running engine: its calls, its threads, its warnings and its end."""
