"""The request and response policies of Redis 7.4."""

from libc.stdint cimport uint32_t
from libc.string cimport strcmp

cdef enum:
    MAX_TIPS = 64

cdef RoutingTips table[MAX_TIPS]
cdef uint32_t count = 0
cdef list texts = []            # owns the bytes that the table points to


cdef const RoutingTips* routing_tips_at(uint32_t number) noexcept nogil:
    """The tips at this index, counted from 0; null past the end."""
    return &table[number] if number < count else NULL


cdef const RoutingTips* find_routing_tips(const char* name) noexcept nogil:
    """Return a command's tips; null if it goes to the owner of its keys, or to any node."""
    cdef uint32_t i
    for i in range(count):
        if strcmp(table[i].name, name) == 0:
            return &table[i]
    return NULL


cdef const char* intern_text(str text) except NULL:
    cdef bytes encoded = text.encode()
    texts.append(encoded)
    return encoded


cdef int declare_tips(str request, str response, str names) except -1:
    """Add tips for each of the space-separated `names`. A name may be followed by a colon and its `RoutingTips.arity`."""
    global count
    for word in names.split():
        if count == MAX_TIPS:
            raise OverflowError("the table of routing tips is full")
        name, _, arity = word.partition(":")
        table[count].name = intern_text(name)
        table[count].request_policy = intern_text(f"request_policy:{request}")
        table[count].response_policy = intern_text(f"response_policy:{response}") if response else <const char*>NULL
        table[count].arity = int(arity or 0)
        count += 1
    return 0


declare_tips("multi_shard", "", "mget")
declare_tips("multi_shard", "agg_sum", "del exists touch unlink")
declare_tips("multi_shard", "all_succeeded", "mset")
declare_tips("all_shards", "", "keys")
declare_tips("all_shards", "agg_sum", "dbsize")
declare_tips("all_shards", "agg_min", "wait waitaof")
declare_tips("all_shards", "agg_logical_and", "script|exists")
declare_tips("all_shards", "one_succeeded", "function|kill script|kill")
declare_tips("all_shards", "all_succeeded", "flushall flushdb ping memory|purge")
declare_tips("all_shards", "all_succeeded", "function|delete function|flush function|load function|restore")
declare_tips("all_shards", "special", "info randomkey function|stats memory|doctor memory|malloc-stats memory|stats")
declare_tips("all_nodes", "", "slowlog|get:-2")
declare_tips("all_nodes", "agg_sum", "latency|reset slowlog|len:2")
declare_tips("all_nodes", "all_succeeded", "script|flush script|load acl|deluser acl|save acl|setuser slowlog|reset:2")
declare_tips(
    "all_nodes", "all_succeeded", "config|set:-4 config|resetstat:2 config|rewrite:2 client|setinfo:4 client|setname:3")
declare_tips("all_nodes", "special", "latency|doctor latency|graph latency|histogram latency|history latency|latest")
declare_tips("special", "special", "scan")
