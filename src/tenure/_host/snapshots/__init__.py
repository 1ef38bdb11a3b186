"""When snapshots are taken, how they are written, and how they reach other members."""
