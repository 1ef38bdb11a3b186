"""`tenure demo`, built on the other commands, which never import it. The entry point is in `command`."""
