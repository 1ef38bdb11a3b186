"""Reports on the service that uses a store. Needs only a `Backend`, so it also works without compiled code."""
