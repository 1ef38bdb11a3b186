"""`tenure demo`, whose entry point is in `command`. It uses the other commands, but they never import it."""
