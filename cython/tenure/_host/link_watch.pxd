# Handles links that are down, silent or slow. Loop thread only.
#
# The rules are in docs/internals/design/0024-links.md. A *copy* is one send of a command from a follower to its leader.

cdef enum:
    # Two kinds of data frames, both empty. Earlier releases ignore them.
    DATA_PROGRESS = 22          # tells the peer that part of its current frame has arrived
    DATA_REDIAL = 23            # asks the peer to reconnect, because nothing is arriving from it
