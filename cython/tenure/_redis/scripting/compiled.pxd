"""This folder's types and exported functions, included in dependency order."""

include "lua.pxd"
include "lua_commands.pxd"
include "lua_interpreter.pxd"
include "lua_replies.pxd"
include "lua_sandbox.pxd"
include "script_runs.pxd"
