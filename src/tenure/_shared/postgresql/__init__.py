"""Implements `shared=True` for PostgreSQL stores. The holder runs a PostgreSQL `Instance` instead of a Raft member.

The processes find each other through a temporary directory that holds only the socket.
"""
