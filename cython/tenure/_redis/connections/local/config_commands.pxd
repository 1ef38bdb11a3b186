# CONFIG. Most settings are fixed when a member starts; the group stores the others. Runs on the client's thread.

cdef enum:
    MAX_SETTING_WORDS = 9       # a command, and the four settings of the group with their values
