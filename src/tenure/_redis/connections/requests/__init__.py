"""A client's commands under way: rights, pauses, reads, ops, and the queue of replies."""
