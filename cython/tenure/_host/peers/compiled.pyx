"""Which hosts belong to the cluster, where they are, and the links to them.

These files form one extension module, and are listed in dependency order.
"""

include "group_sync.pyx"    # gives all groups the members of the first
include "claims.pyx"        # tells a member from other processes with its id
include "peer_info.pyx"     # what hosts report about each other
include "links.pyx"         # which peers to dial, and where
include "identity.pyx"      # changes this host's member id
