"""Who belongs to a group: changes of the membership, its status, and the replacement of lost members."""
