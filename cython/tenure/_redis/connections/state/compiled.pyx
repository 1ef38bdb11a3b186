"""The structs of the Redis front end, and the helpers that all its folders share.

These files form one extension module, and are included in dependency order.
"""

include "addresses.pyx"    # the members' Redis addresses
include "wording.pyx"      # replies and errors in Redis's wording
