"""A member: one group's Raft core on this host, with its time, its health and its checks."""
