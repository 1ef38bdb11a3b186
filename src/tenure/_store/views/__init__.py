"""What other threads and processes see of a store: its committed states, and the journal of its changes."""
