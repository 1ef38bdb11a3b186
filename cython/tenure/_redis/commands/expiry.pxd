# The expiry options of commands: EX, PX, EXAT and PXAT.

cdef enum ExpiryOption:
    EXPIRY_NONE = 0             # the argument is not an expiry option
    EXPIRY_EX = 1
    EXPIRY_PX = 2
    EXPIRY_EXAT = 3
    EXPIRY_PXAT = 4
