"""The client behind `tenure.connect`, which reaches a Raft group over the network. It needs no compiled module."""
