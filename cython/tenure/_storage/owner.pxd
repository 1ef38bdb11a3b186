"""Files that root makes in another user's data directory go to that user. Any thread."""

# Call it for each file or directory that was just made. It does nothing unless this process runs as root.
cdef void pass_to_owner(const char* path) noexcept nogil
