"""Connected clients: sockets, sessions, and the commands that a member answers without the store."""
