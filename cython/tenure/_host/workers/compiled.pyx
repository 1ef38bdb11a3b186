"""The threads that write to the disk, so that the loop never waits for it.

These files form one extension module, and are listed in dependency order.
"""

include "worker.pyx"         # starts and stops such a thread
include "log_writer.pyx"     # writes the log
include "snapshotter.pyx"    # writes snapshots
