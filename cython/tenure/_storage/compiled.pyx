"""The write-ahead log, snapshot files and the data directory.

These files form one extension module, and are listed in dependency order.
"""

include "error.pyx"            # errors as structs and as exceptions
include "owner.pyx"            # keeps a directory's owner when root writes
include "file_seam.pyx"        # every file operation
include "directory.pyx"        # opens and locks a data directory
include "disk_space.pyx"       # how much of the disk is free
include "group_logs.pyx"       # where each group's entries begin and end
include "mark.pyx"             # how far the log was synced
include "segment.pyx"          # the log's files
include "snapshot_file.pyx"    # snapshot files
include "wal_recovery.pyx"     # reads the log back
include "wal.pyx"              # writes the log
include "inspection.pyx"       # reads a log for tools
include "time_note.pyx"        # preserves the group's time across restarts
