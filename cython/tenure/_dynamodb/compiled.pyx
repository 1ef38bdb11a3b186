"""The fast path of DynamoDB's GetItem.

These files form one extension module, and are included in dependency order.
"""

include "signature.pyx"      # checks Signature Version 4
include "point_reads.pyx"    # parses and answers requests
