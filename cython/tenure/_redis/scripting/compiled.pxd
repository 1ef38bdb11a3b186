"""The types of this folder, and the functions that other folders call. Each file comes after those that it needs."""

include "lua.pxd"
include "lua_commands.pxd"
include "lua_interpreter.pxd"
include "lua_replies.pxd"
include "lua_sandbox.pxd"
include "script_runs.pxd"
