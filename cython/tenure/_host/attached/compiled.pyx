"""How other processes of this machine reach a member.

These files are one extension module. Each comes after those that it needs.
"""

include "exporter.pyx"       # lets them map the store
include "greeter.pyx"        # accepts their connections
include "local_front.pyx"    # takes their writes and fences
