# The options of ZADD, which other families of commands use.

cdef struct ZaddOptions:
    bint nx
    bint xx
    bint gt
    bint lt
    bint ch                     # CH: also count the members whose score changed
    bint incr
