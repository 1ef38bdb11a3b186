"""What a member records of its clients' commands.

These files are one extension module. Each comes after those that it needs.
"""

include "monitors.pyx"    # MONITOR
include "slowlog.pyx"     # SLOWLOG
