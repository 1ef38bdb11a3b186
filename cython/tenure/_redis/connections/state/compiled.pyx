"""The structs of the Redis front end, and the helpers that all its folders share.

These files are one extension module. Each comes after those that it needs.
"""

include "addresses.pyx"    # the members' Redis addresses
include "wording.pyx"      # replies and errors in Redis's wording
