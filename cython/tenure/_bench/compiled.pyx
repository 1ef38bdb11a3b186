"""The compiled parts of `tenure bench`.

These files are one extension module. Each comes after those that it needs.
"""

include "skeleton.pyx"    # the hops of a quorum round and of a write, without Raft
include "load.pyx"        # callers in compiled code
