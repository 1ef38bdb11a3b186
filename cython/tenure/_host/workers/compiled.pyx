"""The threads that write to the disk, so that the loop never waits for it.

These files are one extension module. Each comes after those that it needs.
"""

include "worker.pyx"         # starts and stops such a thread
include "log_writer.pyx"     # writes the log
include "snapshotter.pyx"    # writes snapshots
