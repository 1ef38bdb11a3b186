# The Lua C API, loaded at run time from a third-party library.
#
# lupa's extension module for LuaJIT exports the whole C API of Lua 5.1, so tenure neither builds nor ships Lua. The library is
# opened once, when this module is imported. Without the library, `lua.newstate` is null and `lua_missing_error` says what
# to install. Any thread may call the API, each with its own Lua state.
#
# A Lua error unwinds the C stack like an exception. So callers of these functions must hold nothing that needs freeing, and
# must run inside a protected call or a coroutine.

ctypedef void State             # lua_State

cdef enum:
    LUA_REGISTRY = -10_000      # pseudo-indexes
    LUA_GLOBALS = -10_002
    LUA_UPVALUES = -10_002      # upvalue n, counted from 1, is at LUA_UPVALUES - n
    LUA_COUNT_HOOK = 8

cdef enum LuaStatus:
    LUA_DONE = 0
    LUA_YIELDED = 1
    LUA_NO_MEMORY = 4

cdef enum LuaType:
    LUA_NIL = 0
    LUA_BOOLEAN = 1
    LUA_POINTER = 2
    LUA_NUMBER = 3
    LUA_STRING = 4
    LUA_TABLE = 5
    LUA_FUNCTION = 6

cdef struct DebugInfo:
    # lua_Debug
    int event
    const char* name
    const char* name_what
    const char* what            # "Lua", "C", "main"
    const char* source          # with its prefix character
    int line
    int upvalues
    int first_line
    int last_line
    char short_source[60]
    int call

ctypedef int (*Function)(State* L) noexcept nogil
ctypedef void (*Hook)(State* L, DebugInfo* debug) noexcept nogil
ctypedef void* (*Allocate)(void* self, void* block, size_t old_bytes, size_t new_bytes) noexcept nogil

cdef struct Lua:
    # states
    State* (*newstate)() noexcept nogil                 # luaL_newstate
    void (*close)(State* L) noexcept nogil
    State* (*newthread)(State* L) noexcept nogil
    Allocate (*getallocf)(State* L, void** data) noexcept nogil
    void (*setallocf)(State* L, Allocate allocate, void* data) noexcept nogil
    int (*sethook)(State* L, Hook hook, int mask, int count) noexcept nogil
    int (*gc)(State* L, int what, int data) noexcept nogil
    int (*setmode)(State* L, int debug, int mode) noexcept nogil  # luaJIT_setmode
    # libraries
    int (*open_base)(State* L) noexcept nogil
    int (*open_table)(State* L) noexcept nogil
    int (*open_string)(State* L) noexcept nogil
    int (*open_math)(State* L) noexcept nogil
    int (*open_bit)(State* L) noexcept nogil
    # calls
    int (*pcall)(State* L, int arguments, int results, int handler) noexcept nogil
    int (*cpcall)(State* L, Function function, void* data) noexcept nogil
    void (*call)(State* L, int arguments, int results) noexcept nogil
    int (*resume)(State* L, int arguments) noexcept nogil
    int (*yield_)(State* L, int results) noexcept nogil
    int (*isyieldable)(State* L) noexcept nogil
    int (*error)(State* L) noexcept nogil
    int (*raise_)(State* L, const char* format, ...) noexcept nogil  # luaL_error
    int (*argument_error)(State* L, int argument, const char* text) noexcept nogil
    int (*type_error)(State* L, int argument, const char* wanted) noexcept nogil
    int (*loadbuffer)(State* L, const char* text, size_t size, const char* name, const char* mode) noexcept nogil
    int (*getstack)(State* L, int level, DebugInfo* debug) noexcept nogil
    int (*getinfo)(State* L, const char* what, DebugInfo* debug) noexcept nogil
    # the stack
    int (*gettop)(State* L) noexcept nogil
    void (*settop)(State* L, int top) noexcept nogil
    int (*checkstack)(State* L, int more) noexcept nogil
    void (*pushvalue)(State* L, int at) noexcept nogil
    void (*remove)(State* L, int at) noexcept nogil
    void (*insert)(State* L, int at) noexcept nogil
    void (*replace)(State* L, int at) noexcept nogil
    void (*concat)(State* L, int count) noexcept nogil
    void (*xmove)(State* L, State* to, int count) noexcept nogil
    int (*type)(State* L, int at) noexcept nogil
    const char* (*type_name)(State* L, int type) noexcept nogil
    int (*toboolean)(State* L, int at) noexcept nogil
    double (*tonumber)(State* L, int at) noexcept nogil
    const char* (*tolstring)(State* L, int at, size_t* size) noexcept nogil
    const void* (*topointer)(State* L, int at) noexcept nogil
    Function (*tocfunction)(State* L, int at) noexcept nogil
    size_t (*objlen)(State* L, int at) noexcept nogil
    void (*pushnil)(State* L) noexcept nogil
    void (*pushboolean)(State* L, int value) noexcept nogil
    void (*pushnumber)(State* L, double value) noexcept nogil
    void (*pushlstring)(State* L, const char* bytes, size_t size) noexcept nogil
    void (*pushstring)(State* L, const char* text) noexcept nogil
    void (*pushcclosure)(State* L, Function function, int upvalues) noexcept nogil
    void (*pushlightuserdata)(State* L, void* pointer) noexcept nogil
    # tables
    void (*createtable)(State* L, int elements, int fields) noexcept nogil
    void (*gettable)(State* L, int table) noexcept nogil
    void (*getfield)(State* L, int table, const char* name) noexcept nogil
    void (*setfield)(State* L, int table, const char* name) noexcept nogil
    int (*setfenv)(State* L, int at) noexcept nogil
    void (*rawget)(State* L, int table) noexcept nogil
    void (*rawset)(State* L, int table) noexcept nogil
    void (*rawgeti)(State* L, int table, int at) noexcept nogil
    void (*rawseti)(State* L, int table, int at) noexcept nogil
    int (*next)(State* L, int table) noexcept nogil
    int (*setmetatable)(State* L, int at) noexcept nogil
    int (*ref)(State* L, int table) noexcept nogil
    void (*unref)(State* L, int table, int reference) noexcept nogil

cdef Lua lua


cdef inline void pop(State* L, int count) noexcept nogil:
    lua.settop(L, -count - 1)
