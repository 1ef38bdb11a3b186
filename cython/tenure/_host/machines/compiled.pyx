"""The loop's side of state machines in Python, which may raise or hang.

These files form one extension module, and are listed in dependency order.
"""

include "skip_entries.pyx"        # the list of skip entries
include "code_notes.pyx"          # entries with the fingerprint of the leader's code
include "hung_apply.pyx"          # detects an `apply` that hangs
include "python_machine.pyx"      # hands entries to the Python thread
include "machine_messages.pyx"    # messages between the members' Python threads
include "skipped_commands.pyx"    # commands that raise
