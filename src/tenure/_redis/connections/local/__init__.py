"""Commands that concern only the connection or this member, and the queueing of transactions."""
