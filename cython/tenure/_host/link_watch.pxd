# What a host does about links that are down, silent or slow. Loop thread only.
#
# The rules are in docs/internals/design/0024-links.md. A *copy* is one send of a command from a follower to its leader.

cdef enum:
    # Two kinds of data frames, both empty. Earlier releases ignore them.
    DATA_PROGRESS = 22          # a part of a frame has arrived from this frame's receiver
    DATA_REDIAL = 23            # nothing arrives from this frame's receiver, which should replace its connection
