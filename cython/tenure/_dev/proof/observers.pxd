"""Watchers, lock holders and tellers of a bank in worlds with a store: what they are told must be the same for all.

    watchers    follow the changes at one member, and resume at another: every write that they are
                told is the same for all of them, none is left out and none comes twice
    holders     want one lock, which never ends by itself, hold it for a while and give it back, and ask again if the
        outcome is unknown: never do two hold it, and each later holder gets a
                higher token
    tellers     move money between accounts by transactions, over what they have read at any member: no committed state of
                any member ever has another total
"""

from libc.stdint cimport int64_t

from tenure._dev.proof.world cimport Member, World

# Each observer of this member that has something to do does it.
cdef void observers_step(World* w, Member* m, int64_t now_ns) noexcept nogil
