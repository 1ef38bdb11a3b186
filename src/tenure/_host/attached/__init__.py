"""How other processes of this machine reach a member: its socket, its memory, and their writes."""
