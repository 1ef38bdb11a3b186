"""COMMAND and its subcommands, which describe the command table to clients."""

from libc.stdint cimport int32_t, uint32_t

from tenure._core.vec cimport Vec
from tenure._store.state.store cimport Share
from tenure._store.tree.node cimport Key

# Appends the reply. False without memory.
cdef bint command_about_commands(
    Vec[char]* out, int32_t protocol, Share share, const Key* arguments, uint32_t count) noexcept nogil
