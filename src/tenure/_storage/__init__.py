"""The write-ahead log, snapshot files and the data directory."""
