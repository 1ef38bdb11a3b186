"""The `tenure demo` command. Its entry point is in `command.py`. No other command imports this package."""
