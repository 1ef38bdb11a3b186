"""Views of a store for other threads and processes: its committed states and its change journal."""
