"""Group membership: changes, status, and the replacement of lost members."""
