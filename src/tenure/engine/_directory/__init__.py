"""The files of a data directory that Python reads and writes, and the readers of earlier formats."""
