"""Finds lupa's LuaJIT library and loads the functions of the Lua C API from it."""

from libc.string cimport memset
from posix.dlfcn cimport RTLD_LAZY, RTLD_LOCAL, dlerror, dlopen, dlsym

import importlib.util
import pathlib

cdef const char* missing_library_hint
missing_library_hint = b"ERR Scripts need LuaJIT, which comes with lupa: pip install lupa, and restart this member"
memset(&lua, 0, sizeof(lua))


cdef const char* lua_missing_error() noexcept nogil:
    """The error for clients if LuaJIT is missing, or null."""
    return missing_library_hint


cdef int load_symbol(void* library, const char* name, void** into) except -1:
    into[0] = dlsym(library, name)
    if into[0] == NULL:
        raise ImportError(f"{(<bytes>name).decode()} is missing from the Lua library")
    return 0


def scripts_lacking() -> str | None:
    """Return a message that says what to install so that scripts can run, or None if they can run."""
    return None if missing_library_hint == NULL else (<bytes>missing_library_hint).decode().removeprefix("ERR Scripts ")


def library_path() -> str | None:
    """Return the path of lupa's LuaJIT 2.1 extension module, or None. Does not import lupa."""
    found = importlib.util.find_spec("lupa")
    if found is None:
        return None
    for folder in found.submodule_search_locations or ():
        for path in sorted(pathlib.Path(folder).glob("luajit21*.so")):
            return str(path)
    return None


def open_library(path: str) -> None:
    """Load the Lua functions from a shared library with LuaJIT 2.1. Raises ImportError if it lacks them."""
    global lua, missing_library_hint
    cdef Lua found
    cdef bytes name = path.encode()
    cdef void* library = dlopen(name, RTLD_LAZY | RTLD_LOCAL)
    if library == NULL:
        raise ImportError((<bytes>dlerror()).decode(errors="replace"))
    load_symbol(library, b"luaL_newstate", <void**>&found.newstate)
    load_symbol(library, b"lua_close", <void**>&found.close)
    load_symbol(library, b"lua_newthread", <void**>&found.newthread)
    load_symbol(library, b"lua_getallocf", <void**>&found.getallocf)
    load_symbol(library, b"lua_setallocf", <void**>&found.setallocf)
    load_symbol(library, b"lua_sethook", <void**>&found.sethook)
    load_symbol(library, b"lua_gc", <void**>&found.gc)
    load_symbol(library, b"luaJIT_setmode", <void**>&found.setmode)
    load_symbol(library, b"luaopen_base", <void**>&found.open_base)
    load_symbol(library, b"luaopen_table", <void**>&found.open_table)
    load_symbol(library, b"luaopen_string", <void**>&found.open_string)
    load_symbol(library, b"luaopen_math", <void**>&found.open_math)
    load_symbol(library, b"luaopen_bit", <void**>&found.open_bit)
    load_symbol(library, b"lua_pcall", <void**>&found.pcall)
    load_symbol(library, b"lua_cpcall", <void**>&found.cpcall)
    load_symbol(library, b"lua_call", <void**>&found.call)
    load_symbol(library, b"lua_resume", <void**>&found.resume)
    load_symbol(library, b"lua_yield", <void**>&found.yield_)
    load_symbol(library, b"lua_isyieldable", <void**>&found.isyieldable)
    load_symbol(library, b"lua_error", <void**>&found.error)
    load_symbol(library, b"luaL_error", <void**>&found.raise_)
    load_symbol(library, b"luaL_argerror", <void**>&found.argument_error)
    load_symbol(library, b"luaL_typerror", <void**>&found.type_error)
    load_symbol(library, b"luaL_loadbufferx", <void**>&found.loadbuffer)
    load_symbol(library, b"lua_getstack", <void**>&found.getstack)
    load_symbol(library, b"lua_getinfo", <void**>&found.getinfo)
    load_symbol(library, b"lua_gettop", <void**>&found.gettop)
    load_symbol(library, b"lua_settop", <void**>&found.settop)
    load_symbol(library, b"lua_checkstack", <void**>&found.checkstack)
    load_symbol(library, b"lua_pushvalue", <void**>&found.pushvalue)
    load_symbol(library, b"lua_remove", <void**>&found.remove)
    load_symbol(library, b"lua_insert", <void**>&found.insert)
    load_symbol(library, b"lua_replace", <void**>&found.replace)
    load_symbol(library, b"lua_concat", <void**>&found.concat)
    load_symbol(library, b"lua_xmove", <void**>&found.xmove)
    load_symbol(library, b"lua_type", <void**>&found.type)
    load_symbol(library, b"lua_typename", <void**>&found.type_name)
    load_symbol(library, b"lua_toboolean", <void**>&found.toboolean)
    load_symbol(library, b"lua_tonumber", <void**>&found.tonumber)
    load_symbol(library, b"lua_tolstring", <void**>&found.tolstring)
    load_symbol(library, b"lua_topointer", <void**>&found.topointer)
    load_symbol(library, b"lua_tocfunction", <void**>&found.tocfunction)
    load_symbol(library, b"lua_objlen", <void**>&found.objlen)
    load_symbol(library, b"lua_pushnil", <void**>&found.pushnil)
    load_symbol(library, b"lua_pushboolean", <void**>&found.pushboolean)
    load_symbol(library, b"lua_pushnumber", <void**>&found.pushnumber)
    load_symbol(library, b"lua_pushlstring", <void**>&found.pushlstring)
    load_symbol(library, b"lua_pushstring", <void**>&found.pushstring)
    load_symbol(library, b"lua_pushcclosure", <void**>&found.pushcclosure)
    load_symbol(library, b"lua_pushlightuserdata", <void**>&found.pushlightuserdata)
    load_symbol(library, b"lua_createtable", <void**>&found.createtable)
    load_symbol(library, b"lua_gettable", <void**>&found.gettable)
    load_symbol(library, b"lua_getfield", <void**>&found.getfield)
    load_symbol(library, b"lua_setfield", <void**>&found.setfield)
    load_symbol(library, b"lua_setfenv", <void**>&found.setfenv)
    load_symbol(library, b"lua_rawget", <void**>&found.rawget)
    load_symbol(library, b"lua_rawset", <void**>&found.rawset)
    load_symbol(library, b"lua_rawgeti", <void**>&found.rawgeti)
    load_symbol(library, b"lua_rawseti", <void**>&found.rawseti)
    load_symbol(library, b"lua_next", <void**>&found.next)
    load_symbol(library, b"lua_setmetatable", <void**>&found.setmetatable)
    load_symbol(library, b"luaL_ref", <void**>&found.ref)
    load_symbol(library, b"luaL_unref", <void**>&found.unref)
    lua = found
    missing_library_hint = NULL


_path = library_path()
if _path is not None:
    try:
        open_library(_path)
    except ImportError:
        pass    # this lupa lacks the API or was built for another Python; scripts then fail with `missing_library_hint`


cdef void put_function(State* L, const char* name, Function function) noexcept nogil:
    """Add a function to the table on top of the stack."""
    lua.pushcclosure(L, function, 0)
    lua.setfield(L, -2, name)
