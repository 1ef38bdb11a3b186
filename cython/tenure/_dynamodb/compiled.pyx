"""The fast path of DynamoDB's GetItem.

These files are one extension module. Each comes after those that it needs.
"""

include "signature.pyx"      # checks Signature Version 4
include "point_reads.pyx"    # from a request's bytes to its response
