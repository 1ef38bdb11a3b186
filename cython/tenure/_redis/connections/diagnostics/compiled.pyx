"""Diagnostics for clients' commands.

These files form one extension module, and are included in dependency order.
"""

include "monitors.pyx"    # MONITOR
include "slowlog.pyx"     # SLOWLOG
