"""`shared=True` for PostgreSQL. The only difference is that the holder runs an `Instance` instead of a member.

The processes find each other through a temporary directory that holds only the socket.
"""
