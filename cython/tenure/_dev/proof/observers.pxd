"""Watchers, lock holders and bank tellers, in worlds with a store. Their observations must agree.

- Watchers follow the changes at one member, and resume at another. All watchers must see the same writes, with no gap and no
  duplicate.
- Holders compete for one lock that never expires. Each holds the lock for a while and releases it, and retries a request whose
  outcome is unknown. No two may hold the lock at once, and each later holder must get a higher token.
- Tellers move money between accounts, in transactions based on balances read at any member. The total must be the same in every
  committed state of every member.
"""

from libc.stdint cimport int64_t

from tenure._dev.proof.world cimport Member, World

# Lets randomly chosen observers take their next step at this member.
cdef void observers_step(World* w, Member* m, int64_t now_ns) noexcept nogil
