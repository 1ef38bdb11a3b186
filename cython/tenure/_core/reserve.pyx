"""Decides when a listener refuses a connection for lack of descriptors.

The kernel assigns the lowest free descriptor number. So the highest numbers stay free if listeners close every connection
that gets one, and nothing needs to be counted. Low-priority connections are refused first.
"""

from libc.stdint cimport uint64_t
from posix.resource cimport RLIMIT_NOFILE, getrlimit, rlimit

cdef enum:
    # How many descriptors client connections must leave free: for the log, snapshots, peers, and whatever else the
    # process does. `is_reserved_descriptor` scales the number for other ranks and for a low descriptor limit.
    RESERVED_DESCRIPTORS = 128


cdef bint is_reserved_descriptor(int fd, ConnectionRank rank) noexcept nogil:
    cdef rlimit limit
    cdef uint64_t reserve
    if getrlimit(RLIMIT_NOFILE, &limit) != 0:
        return False
    reserve = min(<uint64_t>RESERVED_DESCRIPTORS, <uint64_t>limit.rlim_cur // 4)
    if rank == RANK_OPTIONAL:
        reserve *= 2
    elif rank == RANK_VITAL:
        reserve //= 8
    return <uint64_t>fd + reserve >= limit.rlim_cur


def must_refuse(int fd, *, bint vital) -> bool:
    """Whether a listener in Python must close the connection that it has just accepted."""
    return is_reserved_descriptor(fd, RANK_VITAL if vital else RANK_CLIENT)
