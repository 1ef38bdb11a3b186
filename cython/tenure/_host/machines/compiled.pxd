"""This folder's types and exported functions, included in dependency order."""

include "code_notes.pxd"
include "hung_apply.pxd"
include "machine_messages.pxd"
include "python_machine.pxd"
include "skip_entries.pxd"
include "skipped_commands.pxd"
