"""Lets other processes on this machine connect to a member, read its memory and submit writes."""
