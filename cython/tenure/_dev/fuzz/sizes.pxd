# Lets a short input represent long strings and many elements. Thread-safe.
#
# One byte, a *code*, chooses a length or a count near a threshold. In entries and dumps, these byte sequences (in
# hexadecimal) are expanded:
#
#     n FA code ...           a string of n bytes (codec.pxd) that begins with FA is padded to the code's length
#     FB FB code n ...        the next n bytes are repeated; FC FC in them is replaced by the repetition's number
#     FB FD code n ...        the same, preceded by the count as a varint

cdef enum:
    MAX_EXPANDED_BYTES = 6 << 20    # per input; any excess is ignored
