"""The copy-on-write tree of a store, and the memory that holds its versions.

These files form one extension module, and are included in dependency order.
"""

include "slab.pyx"        # returns free pages to the system
include "space.pyx"       # the slab allocator
include "versions.pyx"    # frees what no reader needs
include "tree.pyx"        # the B+tree
include "packed.pyx"      # small collections in one value
