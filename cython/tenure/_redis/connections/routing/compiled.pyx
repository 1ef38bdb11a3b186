"""How clients find the member that serves them.

These files are one extension module. Each comes after those that it needs.
"""

include "cluster.pyx"        # CLUSTER, and keys of other groups
include "redirection.pyx"    # when a member sends clients on
include "sentinel.pyx"       # Sentinel's commands
