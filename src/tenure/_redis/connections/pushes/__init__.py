"""What clients receive unasked: published messages and invalidations."""
