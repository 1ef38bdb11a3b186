"""The store as a state machine, and the requests that it evaluates itself.

These files are one extension module. Each comes after those that it needs.
"""

include "host_driver.pyx"      # runs a state machine without a host
include "first_release.pyx"    # what the first release offered
include "machine.pyx"          # `KeyValueMachine`
include "deduplication.pyx"    # evaluates numbered requests at most once
include "driver.pyx"           # a store that follows a log kept elsewhere
include "locks.pyx"            # lock requests
include "store_driver.pyx"     # a store that Python drives directly
include "transaction.pyx"      # transactions
include "usage.pyx"            # memory use and its limit
