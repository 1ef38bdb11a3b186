"""`shared=True` over PostgreSQL: the holder runs an `Instance` in place of a member, and all else is the same.

The processes meet in a directory for temporary files, which holds only their socket.
"""
