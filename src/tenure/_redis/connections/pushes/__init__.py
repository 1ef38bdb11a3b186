"""Push messages to clients: Pub/Sub messages and cache invalidations."""
