"""The types of this folder, and the functions that other folders call. Files are listed in dependency order."""

include "code_notes.pxd"
include "hung_apply.pxd"
include "python_machine.pxd"
include "skip_entries.pxd"
include "skipped_commands.pxd"
