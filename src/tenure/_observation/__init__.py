"""What a store shows of the service that uses it. It needs only a `Backend`, so it also works without compiled code."""
