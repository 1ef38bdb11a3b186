"""Finds lupa's LuaJIT library and loads the functions of the Lua C API from it."""

from libc.string cimport memset
from posix.dlfcn cimport RTLD_LAZY, RTLD_LOCAL, dlerror, dlopen, dlsym

import importlib.util
import pathlib

cdef const char* missing
missing = b"ERR Scripts need LuaJIT, which comes with lupa: pip install lupa, and restart this member"
memset(&lua, 0, sizeof(lua))


cdef const char* lua_missing() noexcept nogil:
    return missing


cdef int take(void* library, const char* name, void** into) except -1:
    into[0] = dlsym(library, name)
    if into[0] == NULL:
        raise ImportError(f"{(<bytes>name).decode()} is missing there")
    return 0


def scripts_lacking() -> str | None:
    """Return a message that says what to install so that scripts can run, or None if they can run."""
    return None if missing == NULL else (<bytes>missing).decode().removeprefix("ERR Scripts ")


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
    global lua, missing
    cdef Lua found
    cdef bytes name = path.encode()
    cdef void* library = dlopen(name, RTLD_LAZY | RTLD_LOCAL)
    if library == NULL:
        raise ImportError((<bytes>dlerror()).decode(errors="replace"))
    take(library, b"luaL_newstate", <void**>&found.newstate)
    take(library, b"lua_close", <void**>&found.close)
    take(library, b"lua_newthread", <void**>&found.newthread)
    take(library, b"lua_getallocf", <void**>&found.getallocf)
    take(library, b"lua_setallocf", <void**>&found.setallocf)
    take(library, b"lua_sethook", <void**>&found.sethook)
    take(library, b"lua_gc", <void**>&found.gc)
    take(library, b"luaJIT_setmode", <void**>&found.setmode)
    take(library, b"luaopen_base", <void**>&found.open_base)
    take(library, b"luaopen_table", <void**>&found.open_table)
    take(library, b"luaopen_string", <void**>&found.open_string)
    take(library, b"luaopen_math", <void**>&found.open_math)
    take(library, b"luaopen_bit", <void**>&found.open_bit)
    take(library, b"lua_cpcall", <void**>&found.cpcall)
    take(library, b"lua_call", <void**>&found.call)
    take(library, b"lua_resume", <void**>&found.resume)
    take(library, b"lua_yield", <void**>&found.yield_)
    take(library, b"lua_isyieldable", <void**>&found.isyieldable)
    take(library, b"lua_error", <void**>&found.error)
    take(library, b"luaL_error", <void**>&found.raise_)
    take(library, b"luaL_argerror", <void**>&found.argument_error)
    take(library, b"luaL_typerror", <void**>&found.type_error)
    take(library, b"luaL_loadbufferx", <void**>&found.loadbuffer)
    take(library, b"lua_getstack", <void**>&found.getstack)
    take(library, b"lua_getinfo", <void**>&found.getinfo)
    take(library, b"lua_gettop", <void**>&found.gettop)
    take(library, b"lua_settop", <void**>&found.settop)
    take(library, b"lua_checkstack", <void**>&found.checkstack)
    take(library, b"lua_pushvalue", <void**>&found.pushvalue)
    take(library, b"lua_remove", <void**>&found.remove)
    take(library, b"lua_insert", <void**>&found.insert)
    take(library, b"lua_replace", <void**>&found.replace)
    take(library, b"lua_concat", <void**>&found.concat)
    take(library, b"lua_xmove", <void**>&found.xmove)
    take(library, b"lua_type", <void**>&found.type)
    take(library, b"lua_typename", <void**>&found.type_name)
    take(library, b"lua_toboolean", <void**>&found.toboolean)
    take(library, b"lua_tonumber", <void**>&found.tonumber)
    take(library, b"lua_tolstring", <void**>&found.tolstring)
    take(library, b"lua_topointer", <void**>&found.topointer)
    take(library, b"lua_tocfunction", <void**>&found.tocfunction)
    take(library, b"lua_objlen", <void**>&found.objlen)
    take(library, b"lua_pushnil", <void**>&found.pushnil)
    take(library, b"lua_pushboolean", <void**>&found.pushboolean)
    take(library, b"lua_pushnumber", <void**>&found.pushnumber)
    take(library, b"lua_pushlstring", <void**>&found.pushlstring)
    take(library, b"lua_pushstring", <void**>&found.pushstring)
    take(library, b"lua_pushcclosure", <void**>&found.pushcclosure)
    take(library, b"lua_pushlightuserdata", <void**>&found.pushlightuserdata)
    take(library, b"lua_createtable", <void**>&found.createtable)
    take(library, b"lua_gettable", <void**>&found.gettable)
    take(library, b"lua_getfield", <void**>&found.getfield)
    take(library, b"lua_setfield", <void**>&found.setfield)
    take(library, b"lua_setfenv", <void**>&found.setfenv)
    take(library, b"lua_rawget", <void**>&found.rawget)
    take(library, b"lua_rawset", <void**>&found.rawset)
    take(library, b"lua_rawgeti", <void**>&found.rawgeti)
    take(library, b"lua_rawseti", <void**>&found.rawseti)
    take(library, b"lua_next", <void**>&found.next)
    take(library, b"lua_setmetatable", <void**>&found.setmetatable)
    take(library, b"luaL_ref", <void**>&found.ref)
    take(library, b"luaL_unref", <void**>&found.unref)
    lua = found
    missing = NULL


_path = library_path()
if _path is not None:
    try:
        open_library(_path)
    except ImportError:
        pass    # this lupa lacks the API or is built for another Python; scripts fail with the `missing` error
