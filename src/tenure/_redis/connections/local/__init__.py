"""The commands about a connection or this member, and the collecting of transactions."""
