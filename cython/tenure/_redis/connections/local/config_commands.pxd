# CONFIG. Most settings are fixed when a member starts; the group stores the others. Runs on the client's thread.

cdef enum:
    MAX_SETTING_ARGUMENTS = 9   # the command name, plus a name and a value for each of the four group settings
