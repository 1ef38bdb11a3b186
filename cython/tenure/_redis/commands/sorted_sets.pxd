# Sorted-set operations that other command modules use.

cdef struct ZaddOptions:
    bint nx
    bint xx
    bint gt
    bint lt
    bint changes                # CH: also count the members whose score changed
    bint increments
