"""The way of a request to the leader, and its evaluation there."""
