"""How clients find the member that serves them.

These files form one extension module, and are included in dependency order.
"""

include "cluster.pyx"        # CLUSTER, and keys of other groups
include "redirection.pyx"    # redirects clients to another member
include "sentinel.pyx"       # Sentinel's commands
