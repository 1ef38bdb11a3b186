# Lets a short input represent long strings and many elements. Thread-safe.
#
# One byte, a *code*, chooses a length or a count near a threshold. In entries and dumps, these abbreviations are expanded:
#
#     n FA code ...           a string of n bytes (codec.pxd) that begins with FA is padded to the code's length
#     FB FB code n ...        the next n bytes are repeated, each time with a serial number for FC FC
#     FB FD code n ...        the same, after the count as a number

cdef enum:
    MAX_EXPANDED_BYTES = 6 << 20    # per input; any excess is ignored
