"""The way to a group over the network: `tenure.connect`. It needs no compiled module."""
