"""Counts by command and by error; see `statistics.hpp`."""

from libc.stdint cimport uint64_t
from libcpp.atomic cimport atomic

from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Client, ClientSide, Statistics


cdef extern from "tenure/_redis/connections/diagnostics/statistics.hpp" namespace "tenure" nogil:
    cdef enum CommandCount:
        COUNT_CALLS, COUNT_NS, COUNT_REJECTED, COUNT_FAILED, COMMAND_COUNTS
    ctypedef bint (*ErrorCallback)(void* context, const char* name, uint64_t count) noexcept
    void counter_add(atomic[uint64_t]* counter, uint64_t by) noexcept
    Statistics* statistics_new(size_t commands) noexcept
    void statistics_free(Statistics* s) noexcept
    void statistics_add(Statistics* s, size_t command, CommandCount what, uint64_t by) noexcept
    void statistics_sum(Statistics* s, size_t command, uint64_t* sums) noexcept
    void statistics_reset(Statistics* s) noexcept
    void statistics_error(Statistics* s, const char* text) noexcept
    bint statistics_sum_errors(Statistics* s, Statistics* sum) noexcept
    bint statistics_each_error(const Statistics* sum, ErrorCallback call, void* context) noexcept


cdef inline void count_command(ClientSide* s, const Command* command, CommandCount what, uint64_t by) noexcept nogil:
    if command != NULL:
        statistics_add(s.statistics, command - s.commands, what, by)


cdef inline void count_error(
        ClientSide* s, const Client* c, size_t at, const Command* command, CommandCount what) noexcept nogil:
    """Counts the reply that begins at `at` of the client's output, if there is one and it is an error."""
    if c.output.size > at and c.output.data[at] == c"-" and c.output.data[c.output.size - 1] == c"\n":
        counter_add(&s.gauges.error_replies, 1)
        statistics_error(s.statistics, c.output.data + at + 1)
        count_command(s, command, what, 1)
