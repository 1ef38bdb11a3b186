# A stream in a dump: nodes of entries, the stream's metadata, then the groups with their pending entries and consumers.
#
#     node       master id, then a listpack: entry count, deleted count, master field count, master fields, 0, entries
#     entry      flags (1 deleted, 2 has the master fields), id minus the master id, fields and values, element count

cdef void write_stream_dump(RdbWriter* w, const Stream* s) noexcept nogil
# With `applies`, stores the stream under its key, which must not exist. Otherwise only validates the dump. Returns False if
# the store is full.
cdef bint read_stream_dump(RdbReader* r, Stream* s, RdbType kind, bint applies) noexcept nogil
