# Converts replies to Lua values and back, as Redis does. Call inside a protected call.

cdef enum:
    REPLY_NAME_COUNT = 8        # upvalues of the function that calls reply_value: see `push_reply_names`
