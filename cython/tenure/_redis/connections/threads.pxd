"""The I/O threads that serve Redis clients, and the queues between them and the loop."""

from tenure._core.blob cimport Blob
from tenure._redis.connections.state.types cimport Client, ClientSide, Front

# `threads_open` allocates the threads' state, and `threads_start` starts them, before the loop starts. Both return 0 or an
# errno. `threads_close` also cleans up after a failure.
cdef int threads_open(Front* f) noexcept nogil
cdef int threads_start(Front* f) noexcept nogil
# Stops and joins the threads that were started. Call this after the loop has ended, or if it never started.
cdef void threads_close(Front* f) noexcept nogil
cdef void threads_free(Front* f) noexcept nogil

# On the loop: chooses the thread with the fewest clients for a new client; null if none can take it now.
cdef ClientSide* threads_least_loaded(Front* f) noexcept nogil
cdef void threads_admit(ClientSide* s, Client* client) noexcept nogil
# Begins the ops that the threads have handed over.
cdef void threads_take(Front* f) noexcept nogil
# Whether the threads have handed anything over. Also call it after arming the wakeup.
cdef bint threads_have_mail(const Front* f) noexcept nogil
# Hands settled ops back to their threads. Returns True if some must wait because a queue is full.
cdef bint threads_answer(Front* f) noexcept nogil
# Gives each thread a new address table. `wake`: at once, not at its next pass.
cdef void threads_tell_addresses(Front* f, Blob* table, bint wake) noexcept nogil
# Queues the messages in `Front.news` for each thread. `threads_tell_news` hands them over, and returns True if some must wait
# because a queue is full.
cdef void threads_note_news(Front* f) noexcept nogil
# Wakes the threads so that they notice changes, such as changed users.
cdef void threads_wake(Front* f) noexcept nogil
cdef bint threads_tell_news(Front* f) noexcept nogil
# Call at the loop's end, after `ops_end`. Answers whatever still arrives, until every thread is quiet.
cdef void threads_end(Front* f) noexcept nogil
