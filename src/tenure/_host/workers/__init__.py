"""The threads that write the log and the snapshots, so that the loop never waits for a disk."""
