"""Lua: the interpreter, and the API that scripts see.

These files form one extension module, and are included in dependency order.
"""

include "lua.pyx"             # loads LuaJIT
include "lua_limits.pyx"      # time and stack limits
include "lua_replies.pyx"     # converts replies and Lua values
include "lua_commands.pyx"    # the `redis` table
include "lua_fields.pyx"      # the order in which a table's fields are encoded
include "lua_json.pyx"        # `cjson`
include "lua_msgpack.pyx"     # `cmsgpack`
include "lua_patterns.pyx"    # pattern matching with a time limit
include "lua_returns.pyx"     # keeps the line numbers of tail calls
include "lua_struct.pyx"      # `struct`
include "script_host.pyx"     # the wrappers around each script
include "lua_sandbox.pyx"     # what scripts can access
include "script_runs.pyx"     # runs and suspends scripts
