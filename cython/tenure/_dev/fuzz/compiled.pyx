"""The fuzz targets.

These files form one extension module, and are included in dependency order.
"""

include "kit.pyx"             # helpers of all targets
include "sizes.pyx"           # abbreviations of long strings and many elements
include "state.pyx"           # entries and dumps of the store
include "commands.pyx"        # Redis commands
include "waiting.pyx"         # requests beside turns and claims
include "core.pyx"            # the Raft core
include "memory_files.pyx"    # a directory in memory
include "recovered.pyx"       # checks of a recovered log
include "log.pyx"             # the log's files
include "peer.pyx"            # frames, messages and handshakes
include "requests.pyx"        # the RESP parser
include "roster.pyx"          # rosters from other hosts
include "snapshot.pyx"        # snapshot files
include "targets.pyx"         # the targets by name, for Python
