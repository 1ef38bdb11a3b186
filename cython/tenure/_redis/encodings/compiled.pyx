"""Encodings of values in the store, in dumps and in replies.

These files form one extension module, and are included in dependency order.
"""

include "geohash.pyx"           # geohashes and distances
include "hyperloglog.pyx"       # HyperLogLogs
include "rdb.pyx"               # lengths and strings in dumps
include "listpacks.pyx"         # short sequences in dumps
include "positions.pyx"         # the positions of a list's elements
include "stream_records.pyx"    # a stream's records
include "rdb_streams.pyx"       # streams in dumps
include "scan_cursors.pyx"      # scan cursors
include "scored.pyx"            # scores that sort as bytes
include "sha1.pyx"              # the digest that names a script
