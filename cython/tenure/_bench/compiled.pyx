"""The compiled parts of `tenure bench`.

These files form one extension module, and are included in dependency order.
"""

include "skeleton.pyx"    # the hops of a quorum round and of a write, without Raft
include "load.pyx"        # load generators
