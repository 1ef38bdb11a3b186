"""The Redis commands that read or change the store. Importing this module adds them to the command table.

These files form one extension module, and are included in dependency order.
"""

include "bits.pyx"                   # GETBIT, SETBIT, BITCOUNT and related commands
include "bitfields.pyx"              # BITFIELD
include "blocking.pyx"               # blocking pops and moves
include "request.pyx"                # builds and evaluates requests
include "codec.pyx"                  # requests and replies for Python
include "live_fields.pyx"            # the fields of a hash that have not expired
include "collections.pyx"            # helpers shared by the collection types
include "distinct_members.pyx"       # a table of distinct members
include "expiry.pyx"                 # options that set a TTL
include "field_expiry.pyx"           # TTLs of hash fields
include "lists.pyx"                  # lists
include "dumps.pyx"                  # DUMP and RESTORE
include "scripts.pyx"                # EVAL and SCRIPT
include "functions.pyx"              # FUNCTION and FCALL
include "sorted_sets.pyx"            # sorted sets
include "geo.pyx"                    # the geo commands
include "group_settings.pyx"         # a group's replicated settings
include "hashes.pyx"                 # hashes
include "hyperloglogs.pyx"           # PFADD, PFCOUNT and PFMERGE
include "introspection.pyx"          # OBJECT, MEMORY USAGE and TIME
include "keys.pyx"                   # keys of any type
include "many_sets.pyx"              # gathers the members of many sets
include "own_clients.pyx"            # the TENURE.* commands for writes, locks and watches
include "own_reads.pyx"              # TENURE.READ and TENURE.LOOK
include "pubsub.pyx"                 # PUBLISH and SPUBLISH
include "repetition.pyx"             # how the forwarder retries a command
include "scans.pyx"                  # KEYS, RANDOMKEY and the SCAN family
include "sets.pyx"                   # sets
include "sorted_combinations.pyx"    # ZUNION, ZINTER and ZDIFF
include "sorted_ranges.pyx"          # ranges of sorted sets
include "sorting.pyx"                # SORT
include "stream_groups.pyx"          # consumer groups
include "stream_progress.pyx"        # a consumer group's progress
include "stream_info.pyx"            # XINFO
include "stream_reading.pyx"         # XREAD and XREADGROUP
include "streams.pyx"                # streams
include "strings.pyx"                # strings and counters
include "subsequences.pyx"           # LCS
